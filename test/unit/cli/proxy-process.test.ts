import { once } from 'node:events';
import { createServer } from 'node:http';
import type { AddressInfo } from 'node:net';
import { expect, it } from 'vitest';
import { HOST } from '../../../src/cli/dev/ports.ts';
import { ProxyProcess } from '../../../src/cli/dev/proxy-process.ts';

it('a timeout names the health check that does not answer', async () => {
  const silent = createServer().listen(0, HOST);
  await once(silent, 'listening');
  const adminPort = (silent.address() as AddressInfo).port;
  const proxy = new ProxyProcess({ name: 'proxy', command: [], logFile: '', adminPort });
  await expect(proxy.writable(0).finally(() => silent.close())).rejects.toThrow('/readyz does not answer');
});
