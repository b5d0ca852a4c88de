import { parseGidList } from '../../commit/gid.ts';

/** The transaction or group that one log entry commits. */
export interface CommittedEntry {
  readonly gid: string;
  /** The gids of the group's transactions; undefined if the entry is not a group. */
  readonly members: readonly string[] | undefined;
  /** The changes of all transactions of the group except the last. */
  readonly records: readonly Buffer[];
}

/**
 * Reassembles groups while the history slot is read (docs/internals/groups.md). The origin node's WAL has:
 *
 * - The commits of all the group's transactions but the last, each under its own gid. This class buffers them.
 * - A logical message that lists the group's transactions, written before the last commit.
 * - The commit of the last transaction, which alone carries the log index.
 */
export class GroupParts {
  readonly #parts = new Map<string, readonly Buffer[]>();
  /** Maps the gid of a group's last transaction to a list: the group's gid, then the gids of all its transactions. */
  readonly #groups = new Map<string, readonly string[]>();

  announce(names: string): void {
    const all = names.split(' ');
    this.#groups.set(all[all.length - 1], all);
  }

  keep(name: string, records: readonly Buffer[]): void {
    this.#parts.set(name, records);
  }

  /**
   * Returns the group that ends with transaction `name`, or just that transaction if it is not in a group. If reading
   * began in the middle of the group, its first transactions are missing; that throws if `needsRecords` is set.
   */
  complete(name: string, needsRecords = true): CommittedEntry {
    const group = this.#groups.get(name);
    if (group === undefined) return { ...parseGidList(name), records: [] };
    this.#groups.delete(name);
    const [gid, ...members] = group;
    const records = members.slice(0, -1).map((member) => {
      const part = this.#parts.get(member);
      this.#parts.delete(member);
      return part;
    });
    const found = records.filter((part) => part !== undefined);
    if (needsRecords && found.length < records.length)
      throw new Error(`the history that is kept here begins within ${gid}`);
    return { gid, members, records: found.flat() };
  }
}
