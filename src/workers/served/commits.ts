import type { RetryResult } from '../../commit/retry-queue.ts';
import type { PgError } from '../../runtime/errors.ts';
import type { Gid } from '../../runtime/ids.ts';
import type { ClaimHandle, LeaseRequest, LeaseTicket } from '../../ports/lease.ts';
import { awaitRead, type ReadNeeds, type ReadWait } from '../../ports/reads.ts';
import type { Begin, CommitCalls, StateCalls, ToWorker } from '../calls.ts';
import { toOwnTime } from '../machine-clock.ts';
import type { CorePorts } from './ports.ts';
import { ServedTransaction } from './transaction.ts';

/**
 * Serves one worker's calls to `Commits`, and tracks the work in progress so that it can be ended if the worker exits.
 */
export class ServedCommits {
  readonly calls: CommitCalls;
  readonly #worker: ToWorker;
  readonly #commits: CorePorts['commits'];
  readonly #transactions = new Map<Gid, ServedTransaction>();
  readonly #revealed = new Set<Gid>();
  readonly #tickets = new Map<Gid, LeaseTicket>();
  readonly #claims = new Map<Gid, ClaimHandle>();
  readonly #retrySlots = new Map<number, (how: RetryResult) => void>();
  readonly #reads = new Map<number, ReadWait>();
  /** The clients' COMMIT PREPARED and ROLLBACK PREPARED statements in progress. */
  readonly #finishing = new Set<Promise<unknown>>();

  constructor(worker: ToWorker, { commits, locks }: CorePorts, state: StateCalls) {
    this.#worker = worker;
    this.#commits = commits;
    const { reads, twoPhase } = commits;
    this.calls = {
      refusal: (database) => commits.refusal(database),
      readRefusal: () => commits.readRefusal(),
      lagError: () => commits.lagError(),
      reserveGids: (count) => commits.reserveGids(count),
      expectWrite: (database) => commits.expectWrite(database),
      outcome: (name) => commits.outcome(name),
      inDoubt: () => commits.inDoubt(),
      overview: () => commits.overview(),
      token: (index) => reads.token(index),
      parseToken: (text) => reads.parseToken(text),
      carry: (gid, possible) => locks.carry(gid, possible),
      admitSerializable: (after) => commits.lease.admit(toOwnTime(after)),
      requestLease: (request) => this.#requestLease(request),
      useTicket: (gid, action) => this.#useTicket(gid, action),
      lockSchema: async (database, after) => {
        const changes = await commits.lease.claims.schema(database, after);
        return changes && JSON.stringify(changes);
      },
      stepClaim: (transaction, step) => (this.#claims.get(transaction.gid) ?? this.#openClaim(transaction)).step(step),
      reportWide: (scope) => commits.lease.claims.reportWide(scope),
      endHeadStartsOn: async (database, tables) => {
        await commits.lease.headStarts.free(database, tables);
      },
      endClaim: (gid) => {
        this.#claims.get(gid)?.end();
        this.#claims.delete(gid);
      },
      awaitTables: (migration) => commits.lease.migrations.wait(migration),
      awaitContest: (gid) => commits.lease.migrations.contested(gid),
      enterSchemaChange: (statement, mayWait) => commits.lease.schemaWaits.enter(statement, mayWait),
      awaitSchemaChanges: (statement, limit) => commits.lease.schemaWaits.wait(statement, limit),
      leaveSchemaChange: (gid) => commits.lease.schemaWaits.leave(gid),
      stopMigration: (gid) => commits.lease.migrations.stop(gid),
      awaitRetrySlot: (turn, senior) => this.#awaitRetrySlot(turn, senior),
      endRetrySlot: (turn, how) => this.#retrySlots.get(turn)?.(how),
      awaitRead: (read, needs) => this.#awaitRead(read, needs),
      cancelRead: (read) => this.#reads.get(read)?.cancel(),
      reveal: (gid) => {
        this.#revealed.add(gid);
        commits.reveal(gid);
      },
      withdraw: (gid) => {
        this.#revealed.delete(gid);
        commits.withdraw(gid);
      },
      begin: (begin) => {
        this.#revealed.delete(begin.gid);
        this.#begin(begin);
        return state.readings([begin.database]);
      },
      prepared: (gid, error) => this.#transactions.get(gid)?.prepared(error),
      interrupt: (gid, error, after) => this.#transactions.get(gid)?.interrupt(error, after),
      lost: (gid, error) => this.#transactions.get(gid)?.lost(error),
      stillOpen: (gid, question) => this.#transactions.get(gid)?.stillOpen(question),
      beforePrepare: (database, pid) => commits.beforePrepare(database, pid),
      endHeadStarts: (database, pid, hasEnded) => commits.endHeadStarts(database, pid, hasEnded),
      holdNotifications: (database, gid) => commits.holdNotifications(database, gid),
      releaseNotifications: (database, gid) => commits.releaseNotifications(database, gid),
      listClientPrepared: () => twoPhase.known(),
      refreshClientPrepared: () => twoPhase.refresh(),
      finishClientPrepared: (request) => {
        const finished = twoPhase.finish(request).finally(() => this.#finishing.delete(finished));
        this.#finishing.add(finished);
        return finished;
      },
    };
  }

  /** Cleans up after the worker has exited. Resolves when all commits of its sessions have an outcome. */
  async onWorkerExit(): Promise<void> {
    for (const gid of this.#revealed) this.#commits.withdraw(gid);
    for (const ticket of this.#tickets.values()) ticket.end();
    for (const claim of this.#claims.values()) claim.end();
    for (const end of this.#retrySlots.values()) end('other');
    for (const read of this.#reads.values()) read.cancel();
    const transactions = [...this.#transactions.values()];
    for (const transaction of transactions) transaction.onWorkerExit();
    await Promise.all([...transactions.map(({ outcome }) => outcome), ...this.#finishing]);
  }

  #begin(begin: Begin): void {
    const onEnd = (): void => void this.#transactions.delete(begin.gid);
    this.#transactions.set(begin.gid, new ServedTransaction(this.#worker, this.#commits, begin, onEnd));
  }

  #openClaim(transaction: LeaseRequest): ClaimHandle {
    const { gid } = transaction;
    const claim = this.#commits.lease.claims.open(transaction, (notice) =>
      this.#worker.notify('claimNotice', gid, notice),
    );
    this.#claims.set(gid, claim);
    return claim;
  }

  #requestLease(request: LeaseRequest): void {
    const { gid } = request;
    this.#tickets.set(
      gid,
      this.#commits.lease.request(request, () => this.#report(gid)),
    );
    this.#report(gid);
  }

  #useTicket(gid: Gid, action: 'renew' | 'hurry' | 'end'): void {
    this.#tickets.get(gid)?.[action]();
    if (action === 'renew') this.#report(gid);
    else if (action === 'end') this.#tickets.delete(gid);
  }

  #report(gid: Gid): void {
    const state = this.#tickets.get(gid)?.state;
    if (state !== undefined && state !== 'waiting') this.#worker.notify('leaseChanged', gid, state);
  }

  #awaitRetrySlot(number: number, senior: Gid): Promise<void> {
    return new Promise((granted) => {
      const turn = this.#commits.enterRetryQueue(senior, granted);
      if (turn === undefined) return granted();
      this.#retrySlots.set(number, (how) => {
        this.#retrySlots.delete(number);
        turn.end(how);
        granted();
      });
    });
  }

  async #awaitRead(number: number, needs: ReadNeeds): Promise<'ready' | PgError> {
    const result = await awaitRead(this.#commits.reads, needs, (wait) => this.#reads.set(number, wait));
    this.#reads.delete(number);
    return result;
  }
}
