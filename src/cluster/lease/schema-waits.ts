import { setTimeout as sleep } from 'node:timers/promises';
import { LEASE_TIMES } from '../../commit/core/lease-times.ts';
import { parseGid } from '../../commit/gid.ts';
import type { SchemaStatement, SchemaWaits } from '../../ports/migrations.ts';
import type { Gid } from '../../runtime/ids.ts';
import type { NameUse } from '../../sql/name-use.ts';
import type { OpenSchemaMessage } from '../messages.ts';
import type { Replica } from '../ports.ts';
import type { TableWaitStatus } from './migrations.ts';
import type { TableUsersOptions } from './table-users.ts';

/** The maximum number of words, and of changed names, that are kept for one transaction. */
const MAX_NAMES = 20_000;

interface Options extends Omit<TableUsersOptions, 'replica'> {
  readonly replica: Pick<Replica, 'lockWaits'>;
  readonly waitsForAdvisoryLock: (backend: number) => boolean;
}

/** An open transaction that has run schema statements. */
interface OpenChange extends Pick<SchemaStatement, 'gid' | 'database' | 'backend'> {
  readonly words: Set<string>;
  readonly changes: (readonly string[])[];
  lastStatementAt: number;
}

const affects = (changes: NameUse['changes'], words: ReadonlySet<string>): boolean =>
  changes.some((name) => name.every((word) => words.has(word)));

/**
 * Lists the open schema changes of all members, and makes a schema statement wait for those that it may affect or
 * depend on (docs/internals/migrations.md). The waits only prevent errors, so a lost message does no harm.
 */
export class OpenSchemaChanges implements SchemaWaits {
  readonly #options: Options;
  /** The transactions in the order of their first schema statement. */
  readonly #open = new Map<Gid, OpenChange>();
  readonly #waiting = new Map<Gid, SchemaStatement>();

  constructor(options: Options) {
    this.#options = options;
  }

  enter(statement: SchemaStatement, mayWait: boolean): Promise<boolean> {
    const mayRun = !mayWait || this.#blockersOf(statement).length === 0;
    if (mayRun) this.#publish({ t: 'schema-statement', ...statement });
    return Promise.resolve(mayRun);
  }

  async wait(statement: SchemaStatement, limit: number): Promise<boolean> {
    const { gid } = statement;
    const isWanted = (): boolean => this.#waiting.get(gid) === statement;
    this.#waiting.set(gid, statement);
    const began = performance.now();
    let unblockedAt = began;
    let hasLease = true;
    try {
      while (isWanted()) {
        const [blockers, now] = [this.#blockersOf(statement), performance.now()];
        if (blockers.length === 0) return true;
        if (now - began >= limit || now - unblockedAt > LEASE_TIMES.migrationDeadlockTimeout) break;
        if (hasLease && now - began >= LEASE_TIMES.migrationKeepsLease) {
          hasLease = false;
          this.#options.node().step({ type: 'lease-suspend', gid });
        }
        await sleep(LEASE_TIMES.migrationPollInterval(now - began));
        if (hasLease || !(await this.#anyWaits(blockers))) unblockedAt = performance.now();
      }
    } catch (error) {
      this.#options.log.warn({ err: error, gid }, 'could not query the lock waits of open schema changes');
    } finally {
      if (isWanted()) this.#waiting.delete(gid);
    }
    return false;
  }

  leave(gid: Gid): void {
    this.#waiting.delete(gid);
    if (this.#open.has(gid)) this.#publish({ t: 'schema-end', gid });
  }

  list(): TableWaitStatus[] {
    return [...this.#waiting.values()].flatMap((statement) =>
      this.#blockersOf(statement).map(({ gid, backend }) => ({
        pid: statement.backend,
        relation: null,
        blockingNode: parseGid(gid)?.node,
        blockingPid: backend,
      })),
    );
  }

  onMessage(message: OpenSchemaMessage): void {
    this.#expire();
    if (message.t === 'schema-end') return void this.#open.delete(message.gid);
    const { gid, database, backend, words, changes } = message;
    const open = this.#open.get(gid) ?? { gid, database, backend, words: new Set(), changes: [], lastStatementAt: 0 };
    this.#open.set(gid, open);
    open.lastStatementAt = performance.now();
    if (open.words.size < MAX_NAMES) for (const word of words) open.words.add(word);
    if (open.changes.length < MAX_NAMES) for (const name of changes) open.changes.push(name);
  }

  #publish(message: OpenSchemaMessage): void {
    const { self, node, links } = this.#options;
    const { members } = node().core.logState;
    this.onMessage(message);
    for (const peer of members.keys()) if (peer !== self) links.send(peer, message);
  }

  /** Forgets the transactions that have been open for too long, or that cannot commit because their epoch has ended. */
  #expire(): void {
    const { logState } = this.#options.node().core;
    for (const { gid, lastStatementAt } of this.#open.values()) {
      const parts = parseGid(gid);
      const isOld = performance.now() - lastStatementAt > LEASE_TIMES.schemaPatience;
      if (isOld || parts === undefined || logState.hasEnded(parts.node, parts.epoch)) this.#open.delete(gid);
    }
  }

  #blockersOf(statement: SchemaStatement): OpenChange[] {
    this.#expire();
    // Without all nodes, overlapping schema changes can fail whatever they name (commit/core/schema-order.ts).
    const { hasAllMembers } = this.#options.node().core;
    const words = new Set(statement.words);
    const blockers: OpenChange[] = [];
    for (const open of this.#open.values()) {
      // A transaction waits only for earlier ones, so these waits form no cycle.
      if (open.gid === statement.gid) break;
      if (open.database !== statement.database) continue;
      if (!hasAllMembers || affects(open.changes, words) || affects(statement.changes, open.words)) blockers.push(open);
    }
    return blockers;
  }

  /** Whether one of the transactions waits for a lock, and so possibly for the waiting statement. */
  async #anyWaits(blockers: readonly OpenChange[]): Promise<boolean> {
    const { self, node, replica, waitsForAdvisoryLock } = this.#options;
    if (node().core.leases.long.waits.some(([waiter]) => blockers.some(({ gid }) => gid === waiter))) return true;
    const local = blockers.filter(({ gid }) => parseGid(gid)?.node === self);
    if (local.length === 0) return false;
    const waits = await replica.lockWaits();
    return local.some(({ backend }) => waits.has(backend) || waitsForAdvisoryLock(backend));
  }
}
