import { PassThrough } from 'node:stream';
import { extract } from 'tar';
import { drained } from '../../../runtime/sockets.ts';
import { manifestReader, type Manifest } from './manifest.ts';
import { readTablespaces, type Tablespace } from './tablespaces.ts';

/** The type bytes of BASE_BACKUP's CopyData messages. `tablespaces` is not PostgreSQL's: `BaseBackup` adds it. */
const CHUNK = { archive: 0x6e, data: 0x64, manifest: 0x6d, progress: 0x70, tablespaces: 0x74 } as const;
const MAIN_ARCHIVE = 'base.tar';
/**
 * Matches the symbolic links to the donor's tablespaces, which are not unpacked because their targets are paths on the
 * donor. PostgreSQL archives these names with a trailing slash.
 */
const TABLESPACE_LINK = /^pg_tblspc\/\d+\/?$/;
/** The bytes of an archive that are accepted while the earlier ones are being written to files. */
const READ_AHEAD = 2 ** 20;

/** Returns the directory in which to unpack each tablespace, by OID. */
export type PlaceTablespaces = (tablespaces: readonly Tablespace[]) => Promise<ReadonlyMap<string, string>>;

/**
 * Unpacks a donor's base backup into a directory. The input consists of BASE_BACKUP's CopyData messages, each preceded
 * by its length; see "Streaming Replication Protocol" in PostgreSQL's manual. The directory must not be used until it
 * has been verified against the manifest that `finish` returns.
 */
export class BackupReceiver {
  readonly #directory: string;
  readonly #place: PlaceTablespaces;
  #places: ReadonlyMap<string, string> | undefined;
  #archive: Archive | undefined;
  readonly #manifest = manifestReader();
  #buffered = Buffer.alloc(0);
  #inManifest = false;

  /** `directory` must exist and be empty. `place` is called before anything is unpacked. */
  constructor(directory: string, place: PlaceTablespaces) {
    this.#directory = directory;
    this.#place = place;
  }

  /** Unpacks the next bytes, and resolves when the receiver is ready for more. */
  async push(bytes: Buffer): Promise<void> {
    let rest = this.#buffered.length === 0 ? bytes : Buffer.concat([this.#buffered, bytes]);
    while (rest.length >= 4 && rest.length - 4 >= rest.readUInt32BE()) {
      const end = 4 + rest.readUInt32BE();
      await this.#chunk(rest.subarray(4, end));
      rest = rest.subarray(end);
    }
    this.#buffered = Buffer.from(rest);
  }

  async #chunk(chunk: Buffer): Promise<void> {
    switch (chunk.at(0)) {
      case CHUNK.archive:
        await this.#archive?.finish();
        this.#places ??= await this.#place([]);
        this.#archive = new Archive(this.#directoryOf(chunk.toString('utf8', 1, chunk.indexOf(0, 1))));
        return;
      case CHUNK.tablespaces:
        this.#places = await this.#place(readTablespaces(JSON.parse(chunk.toString('utf8', 1))));
        return;
      case CHUNK.manifest:
        this.#inManifest = true;
        return;
      case CHUNK.data:
        if (this.#inManifest) this.#manifest.push(chunk.subarray(1));
        else await this.#archive?.write(chunk.subarray(1));
        return;
      case CHUNK.progress:
        return;
      default:
        throw new Error(`BASE_BACKUP sent a message of unknown type ${chunk.at(0)}`);
    }
  }

  #directoryOf(archive: string): string {
    const oid = /^(\d+)\.tar$/.exec(archive)?.[1];
    const directory = archive === MAIN_ARCHIVE ? this.#directory : this.#places?.get(oid ?? '');
    if (directory === undefined) throw new Error(`the copy has a tablespace that was not announced: ${archive}`);
    return directory;
  }

  /** Waits until everything is unpacked, and returns the manifest. Call it after the last `push`. */
  async finish(): Promise<Manifest> {
    if (this.#buffered.length > 0) throw new Error('the copy ended in the middle of a message');
    await this.#archive?.finish();
    return this.#manifest.read();
  }

  /** Aborts the unpacking. */
  abandon(): void {
    this.#archive?.abandon();
  }
}

/** Unpacks one tar archive of a base backup. */
class Archive {
  readonly #input = new PassThrough({ highWaterMark: READ_AHEAD });
  #failed: Error | undefined;
  /** Resolves when the unpacking has finished or failed. */
  readonly #ended: Promise<void>;

  constructor(directory: string) {
    this.#ended = extract({
      input: this.#input,
      cwd: directory,
      strict: true,
      preserveOwner: false,
      noMtime: true,
      filter: (path, entry) => !(entry.type === 'SymbolicLink' && TABLESPACE_LINK.test(path)),
    })
      .catch((error: unknown) => void (this.#failed = error as Error))
      .finally(() => this.#input.destroy());
  }

  async write(data: Buffer): Promise<void> {
    // The unpacking ends at the first error, or at the first of the null blocks that end an archive.
    if (this.#input.destroyed) {
      await this.finish();
      return;
    }
    // Copy the data, because it is a view into the receive buffer and the files are written asynchronously.
    if (!this.#input.write(Buffer.from(data))) await drained(this.#input);
  }

  async finish(): Promise<void> {
    this.#input.end();
    await this.#ended;
    if (this.#failed !== undefined) throw this.#failed;
  }

  abandon(): void {
    this.#input.destroy();
  }
}
