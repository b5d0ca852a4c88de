import { readNames } from '../../commit/gid.ts';

/** What stands at one log index. */
export interface Unit {
  readonly gid: string;
  /** Of a group: its transactions. */
  readonly members: readonly string[] | undefined;
  /** The changes of those that were committed before the last one. */
  readonly records: readonly Buffer[];
}

/**
 * On their origin the members of a group are committed one by one, each under its own name, and only the last with the
 * log index (docs/internals/groups.md). Those that came are kept until it does. Which belong together the committer
 * says in the WAL before the last one.
 */
export class GroupParts {
  readonly #parts = new Map<string, readonly Buffer[]>();
  /** By the name of their last member. */
  readonly #groups = new Map<string, readonly string[]>();

  announce(names: string): void {
    const all = names.split(' ');
    this.#groups.set(all[all.length - 1], all);
  }

  keep(name: string, records: readonly Buffer[]): void {
    this.#parts.set(name, records);
  }

  /**
   * Returns the log entry that the transaction of this name completes. With `needsRecords` it throws if a member was
   * committed before the reading began: a slot can be at any position, also between the members of a group.
   */
  complete(name: string, needsRecords = true): Unit {
    const group = this.#groups.get(name);
    if (group === undefined) return { ...readNames(name), records: [] };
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
