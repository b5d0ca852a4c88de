import { isDeepStrictEqual } from 'node:util';
import { parseDocument } from 'yaml';
import { copiedSettings, isCopied, type CopiedSettings } from '../../config/copied-settings.ts';
import type { AccessRule, Config } from '../../config/schema.ts';
import type { Print } from '../progress.ts';

/** Adds a member's settings to the text of a new configuration file. */
export function withCopiedSettings(text: string, settings: CopiedSettings, print: Print): string {
  const document = parseDocument(text);
  const names = Object.keys(settings).filter(isCopied);
  for (const name of names) document.setIn(name.split('.'), document.createNode(settings[name]));
  if (names.length > 0) print(`settings copied from the member: ${names.join(', ')}`);
  // A rule is invalid without the certificate files that it needs. Omitting the rule would admit its clients unchecked.
  for (const [at, { action }] of ((settings['access'] ?? []) as Pick<AccessRule, 'action'>[]).entries()) {
    const needed = action === 'require-certificate' ? 'listen.tls.ca_file' : 'listen.tls';
    if (!action.startsWith('require-') || document.hasIn(needed.split('.'))) continue;
    document.setIn(['access', at, 'action'], 'reject');
    print(`warning: access[${at}] rejects its clients on this node: set ${needed}, and change the action to ${action}`);
  }
  return document.toString();
}

/** Returns the names of a member's settings that have another value on this node. */
export function differingSettings(config: Config, settings: CopiedSettings): string[] {
  const own = copiedSettings(config);
  return Object.keys(settings).filter((name) => !isDeepStrictEqual(own[name], settings[name]));
}
