import { COPY_FORMAT, type CopyHeader } from './frames.ts';
import { copyName } from './names.ts';

/** The properties of the receiving server that a copy's header is checked against. */
export interface ReceivingServer {
  readonly major: number;
  readonly databases: readonly string[];
  /** Names of extensions that can be created. */
  readonly extensions: ReadonlySet<string>;
}

/** Returns the reason why a copy with this header cannot be loaded, or undefined if the header is acceptable. */
export function validateHeader(
  header: CopyHeader,
  { major, databases, extensions }: ReceivingServer,
): string | undefined {
  if ((header.format as number) !== COPY_FORMAT)
    return `the donor sent a logical copy of format ${header.format}, but this version supports ${COPY_FORMAT}`;
  if (header.major > major)
    return `the donor runs PostgreSQL ${header.major}, whose contents PostgreSQL ${major} may not support`;
  const { keys, former } = header;
  const missing = databases.filter((name) => !keys.includes(name) && !former.includes(name));
  if (missing.length > 0) return `the donor does not send database ${missing.join(', ')}`;
  const unknown = header.extensions.map(({ name }) => name).filter((name) => !extensions.has(name));
  if (unknown.length > 0) return `extension ${[...new Set(unknown)].join(', ')} is not installed on this server`;
  for (const name of header.databases) copyName(name);
  return undefined;
}
