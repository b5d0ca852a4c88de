import type { JobWait, Mailbox, SequenceGrant, SequenceWait } from '../../ports/schema.ts';
import type { SchemaCalls, ToWorker } from '../calls.ts';
import { convertCommit, toOwnTime } from '../machine-clock.ts';
import type { CorePorts } from './ports.ts';

/** Serves one worker's calls to `DdlAnnouncer`, for sequences, jobs and procedures that commit. */
export class ServedSchema {
  readonly calls: SchemaCalls;
  readonly #mailboxes = new Map<number, Mailbox>();
  readonly #turns = new Map<number, () => void>();
  readonly #jobs = new Map<number, JobWait>();

  constructor(worker: ToWorker, { sequenceMover, jobs, mailbox, sequences, sharedObjects }: CorePorts['ddl']) {
    const sendJobUpdate = (number: number): void => {
      const job = this.#jobs.get(number);
      if (job === undefined) return;
      worker.notify('jobUpdate', number, job.takeNotices(), job.result);
      if (job.result !== undefined) this.#jobs.delete(number);
    };
    this.calls = {
      claimSequence: (...request) => sequences.allocateUsed(...request),
      extendSequence: (database, relation) => sequences.extend(database, relation),
      suspectSequences: (database, schema, table) => sequences.extendAfterDuplicate(database, schema, table),
      beginSequenceTurn: (number, ...request) => this.#track(number, sequenceMover.beginTurn(...request)),
      checkSequences: (number, database, commit) =>
        this.#track(number, sequenceMover.check(database, convertCommit(commit, toOwnTime))),
      endSequenceTurn: (number) => {
        this.#turns.get(number)?.();
        this.#turns.delete(number);
      },
      sequencesChanged: (database, names) => sequenceMover.changed(database, names),
      reportUnordered: (...report) => sequenceMover.reportUnordered(...report),
      sharedObjects,
      openMailbox: (database) => {
        const opened = mailbox(database);
        this.#mailboxes.set(opened.number, opened);
        return opened.number;
      },
      post: (number, token, statement) =>
        this.#mailboxes.get(number)?.post(token, statement) ?? Promise.reject(new Error(`mailbox ${number} is closed`)),
      closeMailbox: (number) => {
        this.#mailboxes.get(number)?.close();
        this.#mailboxes.delete(number);
      },
      orderJob: (number, database, statement, as) => {
        this.#jobs.set(
          number,
          jobs.submit(database, statement, as, () => sendJobUpdate(number)),
        );
        sendJobUpdate(number);
      },
      cancelJob: (number) => this.#jobs.get(number)?.cancel(),
    };
  }

  /** A wait that has ended is answered too, so that the worker forgets its request. */
  #track(number: number, { granted, end }: SequenceWait): Promise<SequenceGrant> {
    return new Promise((resolve) => {
      void Promise.resolve(granted).then(resolve);
      this.#turns.set(number, () => {
        end();
        resolve({});
      });
    });
  }

  /** Cleans up after the worker has exited. Its jobs keep running, as they do when a client disconnects. */
  onWorkerExit(): void {
    for (const mailbox of this.#mailboxes.values()) mailbox.close();
    this.#mailboxes.clear();
    for (const end of this.#turns.values()) end();
    this.#turns.clear();
    this.#jobs.clear();
  }
}
