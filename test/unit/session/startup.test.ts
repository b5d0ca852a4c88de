import { describe, expect, it } from 'vitest';
import { planStartup, withoutChannelBinding } from '../../../src/session/frontend/startup.ts';
import type { StartupPlan } from '../../../src/session/frontend/startup.ts';

const plan = (parameters: Record<string, string>): StartupPlan =>
  planStartup(
    new Map(Object.entries(parameters)),
    (parameters['database'] ?? parameters['user']) === 'app' ? 'app' : undefined,
  );

describe('the plan for a StartupMessage', () => {
  it('drops a parameter that would override multimaster.proxy', () => {
    const found = plan({ user: 'u', database: 'app', 'Multimaster.Proxy': 'off' });
    expect(found.type === 'session' && [...found.parameters.keys()]).toEqual(['user', 'database', 'options']);
  });

  it("runs sessions read-only by default, and remembers the client's own value", () => {
    const options = (found: StartupPlan): unknown =>
      found.type === 'session' && [found.parameters.get('options'), found.readOnly];
    expect(options(plan({ user: 'u', database: 'app' }))).toEqual([
      '-c default_transaction_read_only=on -c multimaster.proxy=on',
      undefined,
    ]);
    expect(
      options(plan({ user: 'u', database: 'app', options: '-c a=b -c default_transaction_read_only=off' })),
    ).toEqual(['-c a=b -c default_transaction_read_only=on -c multimaster.proxy=on', false]);
    const named = plan({
      user: 'u',
      database: 'app',
      default_transaction_read_only: 'ON',
      options: '-c default_transaction_read_only=off',
    });
    expect(options(named)).toEqual(['-c default_transaction_read_only=on -c multimaster.proxy=on', true]);
    expect(named.type === 'session' && named.parameters.has('default_transaction_read_only')).toBe(false);
  });

  it('defaults the database to the user name, and refuses an uncoordinated database', () => {
    expect(plan({ user: 'app' })).toMatchObject({ type: 'session', who: { user: 'app', database: 'app' } });
    const instead = { sqlstate: '0A000', severity: 'FATAL' };
    expect(plan({ user: 'u' })).toMatchObject({ type: 'relay', who: { database: 'u', physical: false }, instead });
    expect(plan({ database: 'app' })).toMatchObject({ type: 'refused', error: { sqlstate: '28000' } });
  });

  it('leaves walsender connections alone', () => {
    for (const replication of ['database', 'true', 'T', '1'])
      expect(plan({ user: 'u', replication })).toMatchObject({
        type: 'relay',
        instead: undefined,
        who: { physical: replication !== 'database' },
      });
    for (const replication of ['false', 'f', 'of', '0'])
      expect(plan({ user: 'u', database: 'app', replication })).toMatchObject({ type: 'session' });
    expect(plan({ user: 'u', replication: 'o' })).toMatchObject({ type: 'refused', error: { sqlstate: '22023' } });
  });

  it('reads names as PostgreSQL does: in UTF-8, and cut to 63 bytes', () => {
    const packed = (name: string): string => Buffer.from(name).toString('latin1');
    const names = (user: string): unknown => planStartup(new Map([['user', packed(user)]]), undefined);
    expect(names('größe')).toMatchObject({ who: { user: 'größe', database: 'größe' } });
    expect(names(`${'x'.repeat(62)}é`)).toMatchObject({ who: { user: 'x'.repeat(62) } });
    expect(names('x'.repeat(70))).toMatchObject({ who: { user: 'x'.repeat(63) } });
  });
});

describe('SASL mechanisms', () => {
  const offer = (...names: string[]): Buffer => {
    const body = Buffer.concat([
      Buffer.from([0, 0, 0, 10]),
      ...names.map((name) => Buffer.from(`${name}\0`)),
      Buffer.from([0]),
    ]);
    const head = Buffer.from([0x52, 0, 0, 0, body.length + 4]);
    return Buffer.concat([head, body]);
  };

  it('are offered without channel binding', () => {
    expect(withoutChannelBinding(offer('SCRAM-SHA-256-PLUS', 'SCRAM-SHA-256')).equals(offer('SCRAM-SHA-256'))).toBe(
      true,
    );
    const plain = offer('SCRAM-SHA-256');
    expect(withoutChannelBinding(plain)).toBe(plain);
    const ok = Buffer.from([0x52, 0, 0, 0, 8, 0, 0, 0, 0]);
    expect(withoutChannelBinding(ok)).toBe(ok);
  });
});
