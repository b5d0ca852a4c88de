import { readFileSync } from 'node:fs';
import { encryptsSessions, type Config } from '../config/schema.ts';
import { defaultWalAudit } from '../config/wal-audit.ts';
import type { Logger } from '../runtime/log.ts';
import { TlsFiles } from '../runtime/tls-files.ts';
import type { ListenerTls } from '../session/frontend/client-tls.ts';
import type { ListenerOptions } from '../session/frontend/listener.ts';

/** Reads the TLS files of the client listener from disk. Returns undefined if `listen.tls` is not configured. */
export function readTls({ listen: { tls } }: Pick<Config, 'listen'>): ListenerTls | undefined {
  if (tls === undefined) return undefined;
  const { certFile, keyFile, caFile } = tls;
  return {
    cert: readFileSync(certFile),
    key: readFileSync(keyFile),
    ...(caFile !== undefined && { ca: readFileSync(caFile) }),
  };
}

/** Returns the address and TLS options with which client sessions connect to PostgreSQL. */
export function sessionServer({ postgres }: Pick<Config, 'postgres'>, log: Logger): ListenerOptions['server'] {
  const { sessionHost: host = postgres.host, port, sessionSsl, sslCaFile: path } = postgres;
  if (!encryptsSessions({ postgres })) return { host, port };
  const verifies = sessionSsl === 'verify-full';
  const ca = verifies && path !== undefined ? { setting: 'postgres.ssl_ca_file', path } : undefined;
  const files = new TlsFiles({ ca }, { minVersion: 'TLSv1.2' }, (problem) => log.error(problem));
  return { host, port, tls: { verifies, context: () => files.current.context } };
}

/** Returns the session limits. Reloadable limits are getters, so that they always reflect the current configuration. */
export function sessionLimits(config: Config): NonNullable<ListenerOptions['limits']> {
  const { session } = config;
  const walAudit = defaultWalAudit();
  return {
    get advisoryLocks() {
      return config.advisoryLocks;
    },
    get maxConnections() {
      return session.maxConnections;
    },
    get maxConnectionsPerUser() {
      return session.maxConnectionsPerUser;
    },
    get maxInput() {
      return session.maxInput;
    },
    get startupTimeout() {
      return session.startupTimeout;
    },
    get readmissionTimeout() {
      return session.readmissionTimeout === 'off' ? undefined : session.readmissionTimeout;
    },
    storedXids: session.storedTransactionIds,
    get walAudit() {
      return session.walAudit ?? walAudit;
    },
    get retryBytes() {
      return session.retryBuffer;
    },
    statementCache: session.statementCache,
    get statementRetries() {
      return session.statementRetries;
    },
  };
}
