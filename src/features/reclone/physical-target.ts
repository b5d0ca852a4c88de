import { readFile } from 'node:fs/promises';
import { join } from 'node:path';
import { BackupReceiver } from './base-backup/backup-receiver.ts';
import type { Manifest } from './base-backup/manifest.ts';
import type { Tablespace } from './base-backup/tablespaces.ts';
import type { CopyRequest } from '../../cluster/messages.ts';
import type { CopyReceiver, CopyTarget } from './copy-target.ts';
import type { DataDirectory } from './data-directory.ts';
import { checkFreeSpace } from './free-space.ts';

type PlaceTablespaces = (donors: readonly Tablespace[]) => Promise<readonly Tablespace[]>;

/** Receives a copy of the donor's data directory, and stores it next to this node's own. */
export class PhysicalTarget implements CopyTarget {
  readonly method = 'physical';
  readonly #data: DataDirectory;
  readonly #databases: readonly string[];
  readonly #placeTablespaces: PlaceTablespaces;

  /** `placeTablespaces` maps the donor's tablespaces to local directories, and rejects if it cannot. */
  constructor(data: DataDirectory, databases: readonly string[], placeTablespaces: PlaceTablespaces) {
    this.#data = data;
    this.#databases = databases;
    this.#placeTablespaces = placeTablespaces;
  }

  get place(): string {
    return this.#data.copy;
  }

  isInstallPending(): Promise<boolean> {
    return this.#data.isInstallPending();
  }

  /** Always true, because installing a physical copy does not need a running server. */
  canInstall(): Promise<boolean> {
    return Promise.resolve(true);
  }

  /** Builds the request for the donor. The major version is read from a file, because PostgreSQL may be down. */
  async request(): Promise<CopyRequest> {
    const version = await readFile(join(this.#data.path, 'PG_VERSION'), 'utf8');
    const major = Number.parseInt(version, 10);
    return { method: this.method, major, architecture: process.arch, databases: this.#databases };
  }

  discard(): Promise<void> {
    return this.#data.discardCopy();
  }

  async begin(total: number): Promise<CopyReceiver> {
    await this.#data.beginCopy();
    const receiver = new BackupReceiver(this.#data.copy, async (found) => {
      const places = found.length === 0 ? [] : await this.#placeTablespaces(found);
      const directories = await this.#data.beginTablespaces(places);
      await checkFreeSpace(total, [this.#data.copy, ...directories.values()]);
      return directories;
    });
    let manifest: Manifest = [];
    return {
      push: (bytes) => receiver.push(bytes),
      finish: async () => {
        manifest = await receiver.finish();
      },
      complete: () => this.#data.completeCopy(manifest),
      abandon: () => receiver.abandon(),
    };
  }
}
