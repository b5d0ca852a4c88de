import { loadLockSchema } from '../../catalog/lock-schema.ts';
import { loadReach } from '../../catalog/reach.ts';
import { RememberedAnswers } from '../../catalog/remembered-answers.ts';
import { loadSafety } from '../../catalog/safety.ts';
import type { Gid, Lsn } from '../../runtime/ids.ts';
import type { Logger } from '../../runtime/log.ts';
import type { SafetyNames } from '../../sql/names.ts';
import type { LockSchema } from '../../sql/scopes/schema.ts';
import type { ControlClient } from '../../postgres/control-client.ts';

export interface KnownSchemaOptions {
  readonly control: ControlClient;
  /** Everything that is written from now on stands behind this in the WAL. */
  readonly received: () => Lsn;
  /** A change is about to be committed, or was. `isChanging`: some are about to be. */
  readonly changed: (isChanging: boolean) => void;
  /** `safety` is another object. Called before anything is sent to PostgreSQL that it has to allow for. */
  readonly safetyChanged?: (() => void) | undefined;
  /** A transaction that may have changed roles is committed. Roles belong to all databases. */
  readonly rolesChanged: () => void;
  readonly isClosed: () => boolean;
  readonly log: Logger;
}

/** Milliseconds without a change of the schema, after which its reach is read: a migration need not pay for that. */
const STILL = 500;

/** What is known of one database's schema, and the transactions that make it out of date. */
export class KnownSchema {
  readonly #options: KnownSchemaOptions;
  readonly #answers: RememberedAnswers;
  /** Transactions that change the schema, until they are committed here. */
  readonly #ddl = new Set<Gid>();
  readonly #committingDdl = new Set<Gid>();
  readonly #roleChanges = new Set<Gid>();
  /** Counts changes of the schema that are committed. */
  #changes = 0;
  #looking: Promise<void> | undefined;
  #safety!: SafetyNames;
  #lockSchema: Promise<LockSchema> | undefined;
  #still: NodeJS.Timeout | undefined;

  constructor(options: KnownSchemaOptions) {
    this.#options = options;
    this.#answers = new RememberedAnswers(options.control);
  }

  /** To be called once, before anything is committed. */
  async read(): Promise<void> {
    this.#know(await loadSafety(this.#options.control, this.#answers));
  }

  get safety(): SafetyNames {
    return this.#safety;
  }

  /** It is read when a session first needs it, so a series of schema changes does not pay for it. */
  lockSchema(): Promise<LockSchema> {
    // The processes that ask keep it themselves.
    return (this.#lockSchema ??= loadLockSchema(this.#options.control).finally(() => (this.#lockSchema = undefined)));
  }

  /** A transaction changes the schema, or may do so. */
  add(gid: Gid): void {
    this.#ddl.add(gid);
  }

  addRoleChange(gid: Gid): void {
    this.#roleChanges.add(gid);
  }

  /** Makes the sessions read `lockSchema` again, which they keep for as long as `safety` is the same object. */
  forgetRoles(): void {
    this.#lockSchema = undefined;
    this.#know({ ...this.#safety });
  }

  /** The transaction will not be committed. */
  forget(gid: Gid): void {
    this.#ddl.delete(gid);
    this.#roleChanges.delete(gid);
  }

  /**
   * COMMIT PREPARED is about to be sent: neither a replay that waits for the schema change nor a session may go on by
   * what was known before.
   */
  committing(gid: Gid): void {
    if (!this.#ddl.has(gid)) return;
    this.#committingDdl.add(gid);
    this.#know({ changingSince: this.#options.received(), ...this.#safety });
    this.#options.changed(true);
  }

  /**
   * Everything up to a transaction is committed here: if it changed the schema, what was known of it is out of date.
   */
  async committed(gid: Gid): Promise<void> {
    if (this.#roleChanges.delete(gid)) this.#options.rolesChanged();
    if (!this.#ddl.delete(gid)) return;
    this.#committingDdl.delete(gid);
    await this.changed();
  }

  /** The schema has changed, by such a transaction or by a job. */
  async changed(): Promise<void> {
    this.#options.changed(this.#committingDdl.size > 0);
    this.#changes += 1;
    this.#lockSchema = undefined;
    this.#looking ??= this.#look().finally(() => {
      this.#looking = undefined;
    });
    await this.#looking;
  }

  #know(safety: SafetyNames): void {
    this.#safety = safety;
    this.#options.safetyChanged?.();
    clearTimeout(this.#still);
    if (safety.changingSince === undefined && !('reach' in safety))
      this.#still = setTimeout(() => void this.#addReach(safety), STILL).unref();
  }

  /** Without it writes are only slower. */
  async #addReach(safety: SafetyNames): Promise<void> {
    const { control, isClosed, log } = this.#options;
    if (isClosed()) return;
    try {
      const reach = await loadReach(control);
      if (this.#safety === safety) this.#know({ ...safety, reach });
    } catch (error) {
      if (!isClosed())
        log.warn({ err: error }, 'could not analyze the side effects of tables and functions, so commits take longer');
    }
  }

  /** One look for all changes that came during the one before: a migration of hundreds of statements waits for none. */
  async #look(): Promise<void> {
    const { control, isClosed } = this.#options;
    let seen: number;
    do {
      seen = this.#changes;
      const found = await loadSafety(control, this.#answers);
      const isSettled = seen === this.#changes && this.#committingDdl.size === 0;
      this.#know(isSettled ? found : { ...found, changingSince: this.#safety.changingSince });
    } while (seen !== this.#changes && !isClosed());
  }
}
