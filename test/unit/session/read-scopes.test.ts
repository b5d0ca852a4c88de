import { expect, it, vi } from 'vitest';
import type { Claims } from '../../../src/ports/lease.ts';
import { Analysis } from '../../../src/session/analysis.ts';
import type { Context } from '../../../src/session/context.ts';
import { mayHaveBecomeWrite } from '../../../src/session/features/lease/read-scopes.ts';
import * as names from '../../../src/session/features/temporary/temporary-names.ts';

it.each([true, false])(
  'a harmless read waits for the schema model only if its refresh is deferred: %s',
  (isDeferred) => {
    const analyzer = { sequencesOf: () => ({ sequences: [] }), scopesOf: () => [] };
    vi.spyOn(Analysis, 'of').mockReturnValue({ analyzer } as unknown as Analysis);
    vi.spyOn(names, 'harmlessNames').mockReturnValue(undefined as never);
    const classifier = { examine: () => 'read', changingSince: 1n, isDeferred };
    const context = { classifier, hooks: {}, transaction: { schema: { any: false } } } as unknown as Context;
    expect(mayHaveBecomeWrite(context, {} as Claims, Buffer.from('SELECT f()'))).toBe(isDeferred);
  },
);
