import { writeFileSync } from 'node:fs';
import { ROOT } from './pages.ts';
import { generate, GENERATED_PAGES } from './reference.ts';

for (const page of GENERATED_PAGES) writeFileSync(new URL(page, ROOT), await generate(page));
