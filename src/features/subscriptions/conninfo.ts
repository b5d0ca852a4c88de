import { readFileSync } from 'node:fs';
import { PgError } from '../../runtime/errors.ts';
import type { ConnectionOptions } from '../../postgres/connection.ts';

type Parameters = Partial<Record<string, string>>;

const PAIR = /([^\s=]+)\s*=\s*(?:'((?:\\.|[^'\\])*)'|((?:\\.|[^\s\\])*))/gs;
const URI = /^postgres(?:ql)?:\/\/(?:([^:@/]*)(?::([^@/]*))?@)?([^/?]*)(?:\/([^?]*))?(?:\?(.*))?$/s;
const ADDRESS = /^\[?(.*?)\]?(?::(\d*))?$/s;

const KNOWN = /^(host(addr)?|port|user|password|dbname|application_name|connect_timeout|ssl(mode|rootcert|cert|key))$/;
/** Connection parameters that are ignored, because the proxy's setting `keepalive` applies instead. */
const IGNORED = /^(keepalives.*|tcp_user_timeout)$/;

/**
 * Translates a libpq connection string into the connection options to try, in order. PostgreSQL has already checked its
 * syntax. An unsupported parameter is refused rather than ignored, because it may be there to protect the password.
 */
export function readConninfo(conninfo: string, applicationName: string): ConnectionOptions[] {
  const given = Object.entries(parse(conninfo)).filter(([, value = '']) => value !== '');
  const unknown = given.find(([name]) => !KNOWN.test(name) && !IGNORED.test(name));
  if (unknown !== undefined) throw refused(`connection parameter "${unknown[0]}" is not supported in a subscription`);
  const parameters: Parameters = Object.fromEntries(given);
  const { hostaddr, host = hostaddr, port = '5432', user = 'postgres', dbname = user, password } = parameters;
  if (host === undefined || host.includes(',')) throw refused('the connection string must name exactly one host');
  const server = {
    host: hostaddr ?? host,
    port: Number(port),
    user,
    password,
    database: dbname,
    applicationName: parameters['application_name'] ?? applicationName,
    connectTimeout: 1000 * Number(parameters['connect_timeout'] ?? 10),
  };
  return (host.startsWith('/') ? [false] : tlsChoices(parameters, host)).map((ssl) => ({ ...server, ssl }));
}

/** Returns the first port of a connection string that libpq would reject, if any. */
export function invalidPort(conninfo: string): string | undefined {
  const ports = (parse(conninfo)['port'] ?? '').split(',').filter((port) => port !== '');
  return ports.find((port) => !/^\d+$/.test(port) || Number(port) < 1 || Number(port) > 65_535);
}

function parse(conninfo: string): Parameters {
  const uri: readonly (string | undefined)[] | null = URI.exec(conninfo);
  if (uri === null) {
    const pairs: readonly (readonly (string | undefined)[])[] = [...conninfo.matchAll(PAIR)];
    return Object.fromEntries(
      pairs.map(([, name = '', quoted, bare = '']) => [name, (quoted ?? bare).replaceAll(/\\(.)/gs, '$1')]),
    );
  }
  const [, user, password, address = '', dbname, query = ''] = uri;
  const [, host, port] = ADDRESS.exec(address) ?? [];
  const pairs = [
    ...Object.entries({ user, password, host, port, dbname }),
    ...query.split('&').map((one) => one.split('=')),
  ];
  return Object.fromEntries(pairs.map(([name, value = '']) => [name, decodeURIComponent(value)]));
}

function tlsChoices(parameters: Parameters, host: string): ConnectionOptions['ssl'][] {
  const { sslrootcert, sslcert, sslkey, sslmode = sslrootcert === 'system' ? 'verify-full' : 'prefer' } = parameters;
  if (sslmode === 'disable') return [false];
  if (sslmode === 'verify-ca' && (sslrootcert ?? 'system') === 'system')
    throw refused('sslmode "verify-ca" needs a file as sslrootcert');
  const tls = {
    ...(sslrootcert !== undefined && sslrootcert !== 'system' && { ca: readFileSync(sslrootcert) }),
    ...(sslcert !== undefined && { cert: readFileSync(sslcert) }),
    ...(sslkey !== undefined && { key: readFileSync(sslkey) }),
    rejectUnauthorized: sslmode.startsWith('verify') || sslrootcert !== undefined,
    ...(sslmode === 'verify-full' ? { host } : { checkServerIdentity: () => undefined }),
  };
  if (sslmode === 'allow') return [false, tls];
  if (sslmode === 'prefer') return [tls, false];
  if (/^(require|verify-ca|verify-full)$/.test(sslmode)) return [tls];
  throw new PgError('08001', `invalid sslmode value: "${sslmode}"`);
}

const refused = (message: string): PgError =>
  new PgError('0A000', message, {
    hint: 'Use host, port, user, password, dbname, sslmode, sslrootcert, sslcert and sslkey.',
  });
