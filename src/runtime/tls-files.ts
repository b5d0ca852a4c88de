import { createPrivateKey, X509Certificate } from 'node:crypto';
import { readFileSync, statSync } from 'node:fs';
import { createSecureContext, type SecureContext, type SecureContextOptions } from 'node:tls';

/** A file and the setting that names it, for messages. */
export interface NamedFile {
  readonly setting: string;
  readonly path: string;
}

/** The PEM files for TLS: a certificate chain, its private key, and the trusted certificate authorities. */
export interface CredentialFiles {
  readonly cert?: NamedFile | undefined;
  readonly key?: NamedFile | undefined;
  /** The trusted certificate authorities. If omitted, the system's authorities are used. */
  readonly ca?: NamedFile | undefined;
}

export interface Credentials {
  readonly options: SecureContextOptions;
  readonly context: SecureContext;
  /** The first certificate of the file `cert`. */
  readonly own: X509Certificate | undefined;
}

/** A TLS file cannot be read or is invalid. The error names the setting that refers to the file. */
export class UnusableFile extends Error {
  readonly setting: string;
  /** The file's path and the problem, without the name of the setting. */
  readonly reason: string;

  constructor({ setting, path }: NamedFile, problem: string, cause?: unknown) {
    super(`${setting}: ${path} ${problem}`, { cause });
    this.name = 'UnusableFile';
    this.setting = setting;
    this.reason = `${path} ${problem}`;
  }
}

/** TLS credentials that are loaded from files, and reloaded whenever one of the files changes. */
export class TlsFiles {
  readonly #files: CredentialFiles;
  readonly #more: SecureContextOptions;
  readonly #report: (problem: string) => void;
  #stamp: string;
  #current: Credentials;

  /**
   * Throws if a file is unusable. If a later reload fails, `report` is called and the previous credentials stay in use.
   */
  constructor(files: CredentialFiles, more: SecureContextOptions = {}, report: (problem: string) => void = ignore) {
    this.#files = files;
    this.#more = more;
    this.#report = report;
    this.#stamp = this.#readStamp();
    this.#current = readCredentials(files, more);
  }

  /** The current credentials. The same object is returned until a file changes. A failed reload does not throw. */
  get current(): Credentials {
    const stamp = this.#readStamp();
    if (stamp === this.#stamp) return this.#current;
    // Record the files' metadata even if the reload fails. It fails, for example, if the certificate has been replaced
    // but the key has not. Replacing the key then changes the metadata again, which triggers another reload.
    this.#stamp = stamp;
    try {
      this.#current = readCredentials(this.#files, this.#more);
    } catch (error) {
      this.#report(`${(error as Error).message}; the previous files remain in use`);
    }
    return this.#current;
  }

  #readStamp(): string {
    const { cert, key, ca } = this.#files;
    return [cert, key, ca].map((file) => (file === undefined ? '' : stampOf(file.path))).join(' ');
  }
}

const ignore = (): void => undefined;

function stampOf(path: string): string {
  try {
    const { ino, size, mtimeNs, ctimeNs } = statSync(path, { bigint: true });
    return `${ino}/${size}/${mtimeNs}/${ctimeNs}`;
  } catch (error) {
    // Use the error message as the stamp. The caller sees a changed stamp, tries once to reload the file, and reports
    // the failure.
    return (error as Error).message;
  }
}

/** Reads and validates the files. Throws UnusableFile if a file is unreadable or invalid. */
export function readCredentials(files: CredentialFiles, more: SecureContextOptions = {}): Credentials {
  const [cert, key, ca] = [files.cert, files.key, files.ca].map((file) => file && read(file));
  const own = files.cert && cert && parse(files.cert, 'certificate', () => new X509Certificate(cert));
  if (files.ca && ca) parse(files.ca, 'certificate', () => new X509Certificate(ca));
  if (files.key && key) {
    const privateKey = parse(files.key, 'private key without a passphrase', () => createPrivateKey(key));
    if (files.cert && own?.checkPrivateKey(privateKey) === false)
      throw new UnusableFile(files.key, `is not the key of the certificate in ${files.cert.path}`);
  }
  const options = { ...more, ...(cert && { cert }), ...(key && { key }), ...(ca && { ca }) };
  return { options, own, context: createSecureContext(options) };
}

function read(file: NamedFile): Buffer {
  try {
    return readFileSync(file.path);
  } catch (error) {
    throw new UnusableFile(
      file,
      `cannot be read: ${(error as Error).message.replace(/^[A-Z]+: |, open .*$/g, '')}`,
      error,
    );
  }
}

function parse<Parsed>(file: NamedFile, what: string, make: () => Parsed): Parsed {
  try {
    return make();
  } catch (error) {
    throw new UnusableFile(file, `contains no ${what} in PEM format`, error);
  }
}
