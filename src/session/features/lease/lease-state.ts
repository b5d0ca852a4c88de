import type { Claims, Lease, LeaseRequest, LeaseTicket } from '../../../ports/lease.ts';
import { PgError } from '../../../runtime/errors.ts';
import type { LogIndex } from '../../../runtime/ids.ts';
import { Analysis } from '../../analysis.ts';
import { SessionClaim } from '../../claim.ts';
import { Impatience } from './impatience.ts';

/** One transaction's use of the write lease (lease.ts, scopes.ts, serializable.ts). */
export class TransactionLease {
  /** Called once, when the transaction ends. */
  onRelease: (() => void) | undefined;
  /** Set if the wait for the whole lease has timed out. */
  denial: PgError | undefined;
  #impatience: Impatience | undefined;
  #ticket: LeaseTicket | undefined;
  #claim: SessionClaim | undefined;
  #analysis: Analysis | undefined;
  #edition: object | undefined;
  #isAnalysisUsed = false;
  #hasPriority = false;
  #needsOneTerm = false;
  #leaseTerm: LogIndex | undefined;

  /** The transaction's request for the whole lease, which is granted once this node is the lease holder. */
  get ticket(): LeaseTicket | undefined {
    return this.#ticket;
  }

  /** The request for scopes of the lease. */
  get claim(): SessionClaim | undefined {
    return this.#claim;
  }

  /** The analysis that finds the scopes of the transaction's statements. */
  get analysis(): Analysis | undefined {
    return this.#analysis;
  }

  get impatience(): Impatience {
    return (this.#impatience ??= new Impatience());
  }

  get impatienceIfAny(): Impatience | undefined {
    return this.#impatience;
  }

  /** True if the transaction wins conflicts against those without the lease. */
  get hasPriority(): boolean {
    return this.#hasPriority;
  }

  /**
   * True if the transaction has requested the lease because it is SERIALIZABLE. It can then commit writes only if the
   * lease has stayed on this node throughout.
   */
  get needsOneTerm(): boolean {
    return this.#needsOneTerm;
  }

  /** The lease term during which `admit` allowed this SERIALIZABLE transaction to commit. */
  get leaseTerm(): LogIndex | undefined {
    return this.#leaseTerm;
  }

  get isUsed(): boolean {
    return (this.#ticket ?? this.#claim ?? this.#analysis ?? this.#impatience ?? this.onRelease) !== undefined;
  }

  /**
   * Called before a request for the lease. `usesLease` is false if the session has turned the lease off, but must
   * request it anyway because the transaction is SERIALIZABLE. Holding the lease then gives the transaction no priority
   * in conflicts.
   */
  willRequest(usesLease: boolean): void {
    this.#hasPriority = usesLease;
  }

  beginSerializable(): void {
    this.#needsOneTerm = true;
  }

  requestWhole(lease: Lease, request: LeaseRequest, wake: () => void): void {
    this.#ticket = lease.request(request, wake);
  }

  openClaim(claims: Claims, request: LeaseRequest, wake: () => void): SessionClaim {
    return (this.#claim = new SessionClaim(claims, request, wake));
  }

  /**
   * Returns the analysis of the current schema: a statement may have waited for its scopes behind CREATE TRIGGER, and
   * then needs those of the trigger too. Each analysis is used at least once, so a series of changes cannot starve it.
   */
  analyze(...schema: Parameters<typeof Analysis.of>): Analysis {
    const [{ edition }] = schema;
    if (this.#analysis === undefined || (this.#isAnalysisUsed && edition !== this.#edition)) {
      this.#analysis = Analysis.of(...schema);
      this.#edition = edition;
      this.#isAnalysisUsed = false;
    }
    return this.#analysis;
  }

  /** Records that the analysis has yielded the scopes of a statement. */
  scopesFound(): void {
    this.#isAnalysisUsed = true;
  }

  /** Returns the reason, if any, why a SERIALIZABLE write must not commit; see `Lease.admit`. */
  admit(lease: Lease, beganAfter: number): PgError | undefined {
    const admitted = lease.admit(beganAfter);
    if (admitted instanceof PgError) return admitted;
    this.#leaseTerm = admitted;
    return undefined;
  }

  /** Ends both the transaction's request for the lease and its claim. Idempotent. */
  release(): void {
    this.onRelease?.();
    this.onRelease = undefined;
    this.#ticket?.end();
    this.#claim?.end();
  }
}
