import type {
  ClaimNotice,
  Claims,
  HeadStartLocks,
  Lease,
  LeaseRequest,
  LeaseTicket,
  TicketState,
} from '../../ports/lease.ts';
import type { Migrations, SchemaWaits } from '../../ports/migrations.ts';
import type { PgError } from '../../runtime/errors.ts';
import type { Gid, LogIndex } from '../../runtime/ids.ts';
import type { LockSchemaChanges } from '../../sql/scopes/schema.ts';
import type { ToCore } from '../calls.ts';
import { toMachineTime } from '../machine-clock.ts';
import type { Mirror } from './mirror.ts';

function remoteClaims(core: ToCore): Claims {
  const listeners = new Map<Gid, (notice: ClaimNotice) => void>();
  core.serve({ claimNotice: (gid, notice) => listeners.get(gid)?.(notice) });
  return {
    schema: async (database, after) => {
      const json = await core.request('lockSchema', database, after);
      return json === undefined ? undefined : (JSON.parse(json) as LockSchemaChanges);
    },
    reportWide: (scope) => core.notify('reportWide', scope),
    open: (transaction, listener) => {
      listeners.set(transaction.gid, listener);
      return {
        step: (step) => core.notify('stepClaim', transaction, step),
        end: () => {
          if (listeners.delete(transaction.gid)) core.notify('endClaim', transaction.gid);
        },
      };
    },
  };
}

/**
 * Implements `Lease` in a worker. Every request starts as `waiting`, because a grant takes a round trip to the core.
 */
export class RemoteLease implements Lease {
  readonly #core: ToCore;
  readonly #mirror: Mirror;
  readonly schemaWaits: SchemaWaits;
  readonly migrations: Migrations;
  readonly headStarts: HeadStartLocks;
  readonly claims: Claims;
  readonly #listeners = new Map<Gid, (state: TicketState) => void>();

  constructor(core: ToCore, mirror: Mirror) {
    this.#core = core;
    this.#mirror = mirror;
    this.schemaWaits = {
      enter: (statement, mayWait) => core.request('enterSchemaChange', statement, mayWait),
      wait: (statement, limit) => core.request('awaitSchemaChanges', statement, limit),
      leave: (gid) => core.notify('leaveSchemaChange', gid),
    };
    this.migrations = {
      get databases() {
        return mirror.state.migrating;
      },
      wait: (migration) => core.request('awaitTables', migration),
      contested: (gid) => core.request('awaitContest', gid),
      stop: (gid) => core.notify('stopMigration', gid),
    };
    this.headStarts = {
      get edition() {
        return mirror.state.headStartEdition;
      },
      free: (database, tables) => core.request('endHeadStartsOn', database, tables),
    };
    this.claims = remoteClaims(core);
    core.serve({ leaseChanged: (gid, state) => this.#listeners.get(gid)?.(state) });
  }

  get isDefault(): boolean {
    return this.#mirror.settings.config.lease.enabled;
  }

  get isAvailable(): boolean {
    return this.#mirror.state.hasLease;
  }

  admit(after: number): LogIndex | PgError {
    return this.#core.callSync('admitSerializable', toMachineTime(after));
  }

  request(request: LeaseRequest, wake: () => void): LeaseTicket {
    const { gid } = request;
    const ticket = {
      state: 'waiting' as TicketState,
      renew: (): void => {
        ticket.state = 'waiting';
        this.#core.notify('useTicket', gid, 'renew');
      },
      hurry: () => this.#core.notify('useTicket', gid, 'hurry'),
      end: (): void => {
        if (this.#listeners.delete(gid)) this.#core.notify('useTicket', gid, 'end');
      },
    };
    this.#listeners.set(gid, (state) => {
      ticket.state = state;
      wake();
    });
    this.#core.notify('requestLease', request);
    return ticket;
  }
}
