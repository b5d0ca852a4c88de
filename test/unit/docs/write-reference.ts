import { writeFileSync } from 'node:fs';
import { ROOT } from './pages.ts';
import { configurationReference } from './reference.ts';

writeFileSync(new URL('docs/reference/configuration.md', ROOT), await configurationReference());
