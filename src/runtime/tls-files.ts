import { createPrivateKey, X509Certificate } from 'node:crypto';
import { readFileSync, statSync } from 'node:fs';
import { createSecureContext, type SecureContext, type SecureContextOptions } from 'node:tls';

/** A file and the setting that names it, for messages. */
export interface NamedFile {
  readonly setting: string;
  readonly path: string;
}

/** PEM files: a certificate with those that lead to its authority, its private key, and the authorities to believe. */
export interface CredentialFiles {
  readonly cert?: NamedFile | undefined;
  readonly key?: NamedFile | undefined;
  /** Without: the system's authorities. */
  readonly ca?: NamedFile | undefined;
}

export interface Credentials {
  readonly options: SecureContextOptions;
  readonly context: SecureContext;
  /** The first certificate of the file `cert`. */
  readonly own: X509Certificate | undefined;
}

/** Says which setting names a file that is of no use, and why. */
export class UnusableFile extends Error {
  readonly setting: string;
  /** With the file's path. */
  readonly reason: string;

  constructor({ setting, path }: NamedFile, problem: string, cause?: unknown) {
    super(`${setting}: ${path} ${problem}`, { cause });
    this.name = 'UnusableFile';
    this.setting = setting;
    this.reason = `${path} ${problem}`;
  }
}

/** What TLS needs from files, read anew when one of them has changed. */
export class TlsFiles {
  readonly #files: CredentialFiles;
  readonly #more: SecureContextOptions;
  readonly #report: (problem: string) => void;
  #stamp: string;
  #current: Credentials;

  /** Throws where a file is of no use. Later on that is reported, and what was read before goes on to hold. */
  constructor(files: CredentialFiles, more: SecureContextOptions = {}, report: (problem: string) => void = ignore) {
    this.#files = files;
    this.#more = more;
    this.#report = report;
    this.#stamp = this.#look();
    this.#current = readCredentials(files, more);
  }

  /** The same object for as long as no file has changed. Never throws. */
  get current(): Credentials {
    const stamp = this.#look();
    if (stamp === this.#stamp) return this.#current;
    // Certificate and key are two files: between their changes they don't belong together, and the second change leads
    // here again.
    this.#stamp = stamp;
    try {
      this.#current = readCredentials(this.#files, this.#more);
    } catch (error) {
      this.#report(`${(error as Error).message}; the previous files remain in use`);
    }
    return this.#current;
  }

  #look(): string {
    const { cert, key, ca } = this.#files;
    return [cert, key, ca].map((file) => (file === undefined ? '' : stampOf(file.path))).join(' ');
  }
}

const ignore = (): void => undefined;

function stampOf(path: string): string {
  const found = statSync(path, { bigint: true, throwIfNoEntry: false });
  return found === undefined ? 'none' : `${found.ino}/${found.size}/${found.mtimeNs}/${found.ctimeNs}`;
}

/** Throws UnusableFile. */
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
