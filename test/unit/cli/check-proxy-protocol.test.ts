import { describe, expect, it } from 'vitest';
import { checkProxyProtocol } from '../../../src/cli/check/proxy-protocol.ts';

describe('the check of listen.proxy_protocol_from', () => {
  it.each([
    [{}, /^$/],
    [{ proxyProtocolFrom: ['203.0.113.0/24', '2001:db8::9'] }, /^ok .*$/],
    [{ proxyProtocolFrom: ['2001:db8::/32'] }, /^warning every host in .*$/],
    [{ proxyProtocolFrom: ['0.0.0.0/0'] }, /^warning every host in /],
    [{ proxyProtocolFrom: ['127.0.0.2'] }, /^warning every user .*$/],
    [{ proxyProtocolFrom: ['127.0.0.1'] }, /^warning every user .*\nwarning "pgmm import"/],
    [{ proxyProtocolFrom: ['127.0.0.1'], socketDirectory: '/run/pgmm' }, /^warning every user .*$/],
    [{ proxyProtocolFrom: ['::1'] }, /^warning every user .*$/],
    [{ proxyProtocolFrom: ['127.0.0.1'], host: '203.0.113.1' }, /^warning every user .*$/],
    [{ proxyProtocolFrom: ['127.0.0.1'], host: '127.0.0.5' }, /warning "pgmm import"/],
    [{ proxyProtocolFrom: ['127.0.0.1'], host: 'localhost' }, /warning "pgmm import"/],
    [{ proxyProtocolFrom: ['203.0.113.1'], host: '203.0.113.1' }, /warning "pgmm import"/],
    [{ proxyProtocolFrom: ['::ffff:203.0.113.9'] }, /^warning the IPv4-mapped entry .*$/],
  ])('of %j reports %s', (listen, expected) => {
    const results = checkProxyProtocol({ listen: { host: '0.0.0.0', port: 6432, ...listen } });
    expect(results.map(({ status, found }) => `${status} ${found}`).join('\n')).toMatch(expected);
  });
});
