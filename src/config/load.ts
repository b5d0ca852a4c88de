import { dirname, resolve } from 'node:path';
import { LineCounter, parseDocument, visit } from 'yaml';
import type { Document } from 'yaml';
import type { z } from 'zod';
import { recordedSecret } from '../upgrade/readers/recorded-secret.ts';
import { isAccepted } from './accepted-secret.ts';
import { orderDatabases } from './databases.ts';
import { isVariable, MalformedFile, passwordIn, readText, secretIn, UNREPLACED, whyNotYaml } from './file-text.ts';
import { Locator, settingName } from './locate.ts';
import { OwnPasswords, PASSWORDS } from './own-passwords.ts';
import { crossCheck } from './rules.ts';
import type { SettingProblem } from './rules.ts';
import { configSchema, splitNodes } from './schema.ts';
import type { Config, FileConfig } from './schema.ts';
import { knownKeys } from './shape.ts';
import { suggest } from './suggest.ts';
import { resolveAdmin, validateCaFile, resolvePeerTls } from './tls.ts';

/** One problem in the configuration file, with a position that an editor can jump to. */
export interface ConfigProblem {
  readonly file: string;
  readonly line: number;
  readonly column: number;
  /** The name of the setting, such as `nodes[1].peer.port`. Empty if the problem concerns the whole file. */
  readonly setting: string;
  readonly message: string;
}

/** Everything that is wrong with a configuration file; the message has one line per problem. */
export class ConfigError extends Error {
  readonly problems: readonly ConfigProblem[];

  constructor(problems: readonly ConfigProblem[]) {
    super(problems.map(formatProblem).join('\n'));
    this.name = 'ConfigError';
    this.problems = problems;
  }
}

/** Formats a problem as `file:line:column: setting: message`. */
function formatProblem({ file, line, column, setting, message }: ConfigProblem): string {
  return `${file}:${line}:${column}: ${setting === '' ? '' : `${setting}: `}${message}`;
}

/** Reads and checks a configuration file. Throws ConfigError with everything that is wrong in it. */
export function loadConfig(file: string): Config {
  let text: string;
  try {
    text = readText(file);
  } catch (error) {
    const { line, message } =
      error instanceof MalformedFile ? error : { line: 1, message: `cannot be read: ${reason(error)}` };
    throw new ConfigError([{ file, line, column: 1, setting: '', message }]);
  }
  return parseConfig(text, file);
}

/**
 * Parses and validates the text of a configuration file. Throws ConfigError with all problems found. `file` appears in
 * the messages, and relative paths in the text are resolved against its directory. `readSecret` reads the files that
 * the text refers to; tests can replace it.
 */
export function parseConfig(text: string, file: string, readSecret: (path: string) => string = readText): Config {
  const lines = new LineCounter();
  const document = parseDocument(text, { lineCounter: lines, uniqueKeys: true, prettyErrors: false });
  const locator = new Locator(document, lines);
  const problems: ConfigProblem[] = [];
  const report = (offset: number, setting: string, message: string): void => {
    const { line, column } = locator.position(offset);
    problems.push({ file, line, column, setting, message });
  };
  const complain = ({ path, message }: SettingProblem): void =>
    report(locator.offsetOf(path), settingName(path), message);

  let broken = false;
  const cause = document.errors.some(({ code }) => code !== 'DUPLICATE_KEY') ? whyNotYaml(text) : undefined;
  if (cause !== undefined) report(cause.offset, '', cause.message);
  for (const error of document.errors) {
    if (error.code === 'DUPLICATE_KEY')
      report(error.pos[0], settingName(locator.pathAt(error.pos[0])), 'is given twice');
    else {
      broken = true;
      if (cause === undefined) report(error.pos[0], '', `is not YAML: ${error.message}`);
    }
  }
  const values = broken ? undefined : valuesOf(document, (offset, message) => report(offset, '', message));
  if (values !== undefined) {
    const parsed = configSchema.safeParse(values, { reportInput: true });
    if (!parsed.success) {
      for (const issue of parsed.error.issues) reportIssue(issue, locator, report, complain);
    } else {
      crossCheck(parsed.data).forEach(complain);
      const config = resolveConfig(parsed.data, dirname(resolve(file)), readSecret, complain);
      if (problems.length === 0) return withPasswords(config, file, parsed.data.postgres.password_file);
    }
  }
  throw new ConfigError(problems.sort((a, b) => a.line - b.line || a.column - b.column));
}

function withPasswords(config: Config, file: string, passwordFile: string | undefined): Config {
  const path = passwordFile === undefined ? undefined : resolve(dirname(file), passwordFile);
  Object.assign(config.postgres, { [PASSWORDS]: new OwnPasswords(config.postgres, path, config.dataDir) });
  return config;
}

/**
 * Converts the YAML document to plain values. If an alias is unresolved or expands too often, reports that and returns
 * undefined.
 */
function valuesOf(document: Document.Parsed, complain: (offset: number, message: string) => void): unknown {
  try {
    return document.toJS() ?? {};
  } catch (error) {
    let first = 0;
    visit(document, {
      Alias: (_key, { range }) => {
        first = range?.[0] ?? 0;
        return visit.BREAK;
      },
    });
    // Remove the alias name from the message: it may really be an unquoted password that begins with `*`.
    complain(first, `is not YAML: ${reason(error).replace(/^(Unresolved alias.*?): .*/s, '$1')}`);
    return undefined;
  }
}

function reportIssue(
  issue: z.core.$ZodIssue,
  locator: Locator,
  report: (offset: number, setting: string, message: string) => void,
  complain: (complaint: SettingProblem) => void,
): void {
  if (issue.code !== 'unrecognized_keys') {
    complain({ path: issue.path, message: issue.message });
    return;
  }
  const known = knownKeys(issue.path);
  for (const key of issue.keys) {
    const path = [...issue.path, key];
    const meant = suggest(key, known);
    const rest = meant === undefined ? `expected one of ${known.join(', ')}` : `did you mean ${meant}?`;
    report(locator.offsetOfKey(path), settingName(path), `is not a setting: ${rest}`);
  }
}

/**
 * Converts validated settings to a `Config`: reads secrets from their files, makes paths absolute, and changes names to
 * camelCase.
 */
function resolveConfig(
  config: FileConfig,
  folder: string,
  readSecret: (path: string) => string,
  complain: (complaint: SettingProblem) => void,
): Config {
  const at = (path: string): string => resolve(folder, path);
  /** Returns what `get` returns. If it throws, the setting at `path` has a problem, whose subject is `file` if given. */
  const attempt = (path: readonly PropertyKey[], get: () => string, file?: string): string => {
    try {
      return get();
    } catch (error) {
      const cause = file === undefined ? reason(error) : `${file} ${reason(error)}`;
      complain({
        path,
        message: error instanceof MalformedFile ? cause : `expected a readable file: ${reason(error)}`,
      });
      return '';
    }
  };
  const read = (path: readonly PropertyKey[], name: string): string =>
    attempt(path, () => readSecret(at(name)), at(name));
  const readPassword = (path: readonly PropertyKey[], name: string): string =>
    attempt(path, () => passwordIn(readSecret(at(name))), at(name));
  const { secret = '', secret_file: secretFile, supersedes } = config.cluster;
  const { password_file: passwordFile, ...postgres } = config.postgres;
  const dataDir = at(config.data_dir);
  const clusterSecret =
    secretFile === undefined
      ? attempt(['cluster', 'secret'], () => givenSecret(secret, dataDir))
      : attempt(['cluster', 'secret_file'], () => storedSecret(at(secretFile), dataDir, readSecret), at(secretFile));
  if (isVariable(postgres.password ?? '')) complain({ path: ['postgres', 'password'], message: UNREPLACED });
  const { referee: refereeInFile, ...others } = config;
  const referee = refereeInFile === undefined ? undefined : resolveReferee(refereeInFile, at, read, readPassword);
  const { tls, socket_directory: sockets } = config.listen;
  if (tls !== undefined) {
    read(['listen', 'tls', 'cert_file'], tls.cert_file);
    read(['listen', 'tls', 'key_file'], tls.key_file);
  }
  const clientAuthority = tls?.ca_file !== undefined && {
    ca_file: validateCaFile('listen.tls.ca_file', at(tls.ca_file), complain),
  };
  if ([postgres.ssl, postgres.session_ssl].includes('verify-full') && postgres.ssl_ca_file !== undefined)
    validateCaFile('postgres.ssl_ca_file', at(postgres.ssl_ca_file), complain);
  const { authorization_file: authorizationFile } = config.telemetry;
  if (authorizationFile !== undefined) readPassword(['telemetry', 'authorization_file'], authorizationFile);
  const peerTls = config.peer_tls && resolvePeerTls(config.peer_tls, at, complain);
  return camelize({
    ...others,
    ...splitNodes(config.nodes),
    ...(peerTls !== undefined && { peer_tls: peerTls }),
    ...(referee !== undefined && { referee }),
    databases: orderDatabases(config.databases, config.postgres.database) ?? config.databases,
    data_dir: dataDir,
    cluster: { name: config.cluster.name, secret: clusterSecret, ...(supersedes && { supersedes }) },
    listen: {
      ...config.listen,
      ...(sockets !== undefined && { socket_directory: at(sockets) }),
      ...(tls && { tls: { cert_file: at(tls.cert_file), key_file: at(tls.key_file), ...clientAuthority } }),
    },
    admin: resolveAdmin(config.admin, at, complain),
    telemetry: {
      ...config.telemetry,
      ...(authorizationFile !== undefined && { authorization_file: at(authorizationFile) }),
    },
    reclone: {
      ...config.reclone,
      ...(config.reclone.tools_directory !== undefined && { tools_directory: at(config.reclone.tools_directory) }),
    },
    postgres: {
      ...postgres,
      ...(passwordFile !== undefined && { password: readPassword(['postgres', 'password_file'], passwordFile) }),
      ...(postgres.ssl_ca_file !== undefined && { ssl_ca_file: at(postgres.ssl_ca_file) }),
    },
  }) as Config;
}

/** A secret that is a variable is refused, unless the node already runs with it and would lose its peers. */
function givenSecret(secret: string, dataDir: string): string {
  if (isVariable(secret) && !isAccepted(dataDir, secret)) throw new MalformedFile(UNREPLACED);
  return secret;
}

function storedSecret(file: string, dataDir: string, readSecret: (path: string) => string): string {
  const secret = recordedSecret(dataDir, file) ?? secretIn(readSecret(file));
  if (secret.length < 16) throw new MalformedFile('is too short: expected a file with at least 16 characters');
  return secret;
}

function resolveReferee(
  { password_file: passwordFile, ca_file: caFile, ...rest }: NonNullable<FileConfig['referee']>,
  at: (path: string) => string,
  read: (path: readonly PropertyKey[], name: string) => string,
  readPassword: (path: readonly PropertyKey[], name: string) => string,
) {
  if (caFile !== undefined) read(['referee', 'ca_file'], caFile);
  return {
    ...rest,
    ...(caFile !== undefined && { ca_file: at(caFile) }),
    ...(passwordFile !== undefined && { password: readPassword(['referee', 'password_file'], passwordFile) }),
  };
}

function camelize(value: unknown): unknown {
  if (Array.isArray(value)) return value.map(camelize);
  if (typeof value !== 'object' || value === null) return value;
  return Object.fromEntries(
    Object.entries(value).map(([key, inner]) => [
      key.replaceAll(/_(.)/g, (_, letter: string) => letter.toUpperCase()),
      camelize(inner),
    ]),
  );
}

/** Returns an error's message without the leading Node.js error code, such as `ENOENT: `. */
function reason(error: unknown): string {
  return error instanceof Error ? error.message.replace(/^[A-Z]+: /, '') : String(error);
}
