import type { AdminOptions } from '../admin/http.ts';
import { requiredToken } from '../admin/token.ts';
import type { Config } from '../config/schema.ts';
import { adminTlsFiles } from '../config/tls.ts';
import type { Logger } from '../runtime/log.ts';
import { TlsFiles } from '../runtime/tls-files.ts';

/** Returns the admin server's options that come from the configuration. Both Proxy and Witness use them. */
export function adminSettings(config: Config, log: Logger): Pick<AdminOptions, 'host' | 'port' | 'token' | 'tls'> {
  const { host, port, tls } = config.admin;
  return {
    host,
    port,
    token: (path) => requiredToken(config, path),
    tls: tls && new TlsFiles(adminTlsFiles(tls), {}, (problem) => log.error(problem)),
  };
}
