import { writeFileSync } from 'node:fs';
import { isIP } from 'node:net';
import { join } from 'node:path';
import { generate } from 'selfsigned';

const DAY = 86_400_000;

export interface CertificateFiles {
  readonly cert: string;
  readonly key: string;
}

/** A certificate authority that writes certificates to files, without needing an external program. */
export class TestAuthority {
  /** The path of the authority's certificate. */
  readonly file: string;
  readonly #folder: string;
  readonly #pems: { readonly cert: string; readonly key: string };

  private constructor(folder: string, name: string, pems: { cert: string; key: string }) {
    this.#folder = folder;
    this.#pems = pems;
    this.file = join(folder, `${name}.crt`);
    writeFileSync(this.file, pems.cert);
  }

  static async create(folder: string, name = 'ca'): Promise<TestAuthority> {
    const { cert, private: key } = await generate([{ name: 'commonName', value: `authority ${name}` }], {
      keyType: 'ec',
      algorithm: 'sha256',
      notBeforeDate: new Date(Date.now() - 10 * DAY),
      extensions: [
        { name: 'basicConstraints', cA: true, critical: true },
        { name: 'keyUsage', keyCertSign: true, cRLSign: true, critical: true },
      ],
    });
    return new TestAuthority(folder, name, { cert, key });
  }

  /**
   * Issues a certificate for a host name or address, as `FILE.crt` and `FILE.key`. `days` is the remaining validity; a
   * negative value gives an expired certificate.
   */
  async issue(name: string, { file = name, days = 365 } = {}): Promise<CertificateFiles> {
    const pems = await generate([{ name: 'commonName', value: name }], {
      keyType: 'ec',
      algorithm: 'sha256',
      ca: this.#pems,
      notBeforeDate: new Date(Date.now() - 5 * DAY),
      notAfterDate: new Date(Date.now() + days * DAY),
      extensions: [
        { name: 'basicConstraints', cA: false },
        { name: 'subjectAltName', altNames: [isIP(name) === 0 ? { type: 2, value: name } : { type: 7, ip: name }] },
      ],
    });
    const [cert, key] = [join(this.#folder, `${file}.crt`), join(this.#folder, `${file}.key`)];
    writeFileSync(cert, pems.cert);
    // libpq rejects a key file that other users can read.
    writeFileSync(key, pems.private, { mode: 0o600 });
    return { cert, key };
  }
}
