import { execFile } from 'node:child_process';
import { readFileSync, renameSync, rmdirSync, statSync } from 'node:fs';
import { basename, join } from 'node:path';
import { promisify } from 'node:util';
import { makeTempDir, removeTempDir } from './temp-dir.ts';
import { waitFor } from './wait-for.ts';

const run = async (program: string, ...words: string[]) => (await promisify(execFile)(program, words)).stdout.trim();

/** A file system on a loop device. Its image has only what the file system has written out of its cache. */
export class LoopDisk {
  readonly #dir = makeTempDir('disk');
  readonly #image = join(this.#dir, 'image');
  readonly #path: string;

  private constructor(path: string) {
    this.#path = path;
  }

  static async mountAt(path: string): Promise<LoopDisk> {
    const [disk, { uid, gid }] = [new LoopDisk(path), statSync(path)];
    await run(
      'mkfs.ext4',
      '-q',
      '-b',
      '4096',
      '-E',
      `root_owner=${uid}:${gid},lazy_itable_init=0`,
      disk.#image,
      '512M',
    );
    await disk.#mount();
    rmdirSync(join(path, 'lost+found'));
    return disk;
  }

  /** The options turn off the flushes that ext4 adds for programs that forget theirs. */
  #mount(): Promise<string> {
    return run('mount', '-o', 'loop,commit=600,noauto_da_alloc', this.#image, this.#path);
  }

  flush(): Promise<string> {
    return run('sync', '--file-system', this.#path);
  }

  /** Discards all unflushed writes. The processes that use the file system must have been killed. */
  async losePower(): Promise<void> {
    const device = basename(await run('findmnt', '-no', 'SOURCE', this.#path));
    const activity = () => readFileSync(`/sys/block/${device}/stat`, 'utf8');
    await waitFor('the image does not change during its copy', async () => {
      const before = activity();
      await run('cp', '--sparse=always', this.#image, `${this.#image}.cut`);
      return activity() === before;
    });
    await waitFor('the file system is unused', () => run('umount', this.#path).then(() => true));
    renameSync(`${this.#image}.cut`, this.#image);
    await this.#mount();
  }

  async remove(): Promise<void> {
    await run('umount', '--lazy', this.#path);
    removeTempDir(this.#dir);
  }
}
