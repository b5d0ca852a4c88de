import { parseGidList } from '../../commit/gid.ts';

/** The transaction or group that one log entry commits. */
export interface CommittedEntry {
  readonly gid: string;
  /** The gids of the group's transactions; undefined if the entry is not a group. */
  readonly members: readonly string[] | undefined;
  /** The changes of the group's transactions that were committed before the last one. */
  readonly records: readonly Buffer[];
}

/**
 * Reassembles groups from the history. On their origin, a group's transactions are committed one by one under their own
 * gids, and only the last commit carries the log index (docs/internals/groups.md). The earlier transactions are
 * buffered until the last arrives. Before that commit, the committer writes a logical message that lists the group.
 */
export class GroupParts {
  readonly #parts = new Map<string, readonly Buffer[]>();
  /** The announced groups, by the gid of their last transaction. A value is the group's gid, then its members' gids. */
  readonly #groups = new Map<string, readonly string[]>();

  announce(names: string): void {
    const all = names.split(' ');
    this.#groups.set(all[all.length - 1], all);
  }

  keep(name: string, records: readonly Buffer[]): void {
    this.#parts.set(name, records);
  }

  /**
   * Returns the log entry that transaction `name` completes. If `needsRecords` is set, throws when an earlier
   * transaction of the group was not read. That can happen because a slot's position can be in the middle of a group.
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
