import type { AdminOptions } from '../admin/http.ts';
import { demandedToken } from '../admin/token.ts';
import type { Config } from '../config/schema.ts';
import { adminTlsFiles } from '../config/tls.ts';
import type { Logger } from '../runtime/log.ts';
import { TlsFiles } from '../runtime/tls-files.ts';

/** What the configuration says of the admin port, for a proxy and a witness alike. */
export function adminSettings(config: Config, log: Logger): Pick<AdminOptions, 'host' | 'port' | 'token' | 'tls'> {
  const { host, port, tls } = config.admin;
  return {
    host,
    port,
    token: () => demandedToken(config),
    tls: tls && new TlsFiles(adminTlsFiles(tls), {}, (problem) => log.error(problem)),
  };
}
