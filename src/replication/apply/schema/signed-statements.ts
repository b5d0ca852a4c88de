import { DdlMessages, replayStatements, type DdlStatement } from '../../../catalog/ddl-message.ts';
import { readNestedStatement } from '../../../catalog/nested-statement.ts';
import { SequenceMessages } from '../../../catalog/sequence-message.ts';
import { withAnySecret, type SignatureSecrets } from '../../../catalog/signature.ts';
import { PgError } from '../../../runtime/errors.ts';
import type { Gid } from '../../../runtime/ids.ts';
import { analyze } from '../../../sql/analyses.ts';
import type { ReplayedDdl } from '../replay-context.ts';

/**
 * Turns logical messages in other nodes' transactions into the statements to run. Any role can emit a logical message,
 * so each must be signed by a proxy of this cluster.
 */
export class SignedStatements {
  readonly #secrets: SignatureSecrets;
  readonly #onOwn: (gid: Gid, statement: string) => void;
  readonly #onAllocation: ((gid: Gid, sequences: readonly string[]) => void) | undefined;
  readonly #isFollower: boolean;

  /** `onOwn` is called for DDL that a proxy issued itself, and `onAllocation` for each message about sequences. */
  constructor(
    secrets: SignatureSecrets,
    onOwn: (gid: Gid, statement: string) => void,
    onAllocation?: (gid: Gid, sequences: readonly string[]) => void,
    isFollower = false,
  ) {
    this.#isFollower = isFollower;
    this.#onAllocation = onAllocation;
    this.#secrets = secrets;
    this.#onOwn = onOwn;
  }

  #secretsFor(gid: Gid, isDecided: boolean): readonly string[] {
    return isDecided ? this.#secrets.known : this.#secrets.forUndecided(gid);
  }

  async ddl(gid: Gid, content: Buffer, ordinal: number, isDecided: boolean): Promise<ReplayedDdl> {
    const secrets = this.#secretsFor(gid, isDecided);
    const ddl = withAnySecret(secrets, (secret) => new DdlMessages(secret).decode(content, gid, ordinal));
    if (ddl !== undefined) {
      if (ddl.own === true) this.#onOwn(gid, ddl.statement);
      return await replayed(ddl);
    }
    throw new PgError('42501', 'a schema change was not announced by a proxy of this cluster', {
      detail: `Statement ${ordinal + 1} of transaction "${gid}" has no valid signature.`,
    });
  }

  /**
   * Decodes the record of a schema statement that ran inside a function. Also returns the statement as a signed DDL
   * message. The replay writes that message to the WAL, for nodes that later catch up from this node.
   */
  async nestedDdl(
    gid: Gid,
    body: Buffer,
    ordinal: number,
    isDecided: boolean,
  ): Promise<ReplayedDdl & { readonly message: Buffer }> {
    const ddl = await readNestedStatement(body.toString(), isDecided);
    return {
      ...(await replayed(ddl)),
      message: Buffer.from(new DdlMessages(this.#secrets.signing).encode(gid, ordinal, ddl)),
    };
  }

  sequences(gid: Gid, content: Buffer, isDecided: boolean): readonly string[] {
    const secrets = this.#secretsFor(gid, isDecided);
    const replay = withAnySecret(secrets, (secret) => new SequenceMessages(secret).replay(content, gid, !isDecided));
    if (replay !== undefined) {
      this.#onAllocation?.(gid, replay.sequences);
      return this.#isFollower ? [...replay.statements, ...replay.moves] : replay.statements;
    }
    throw new PgError('42501', 'a sequence claim was not sent by a proxy of this cluster', {
      detail: `Transaction "${gid}" contains a message without a valid signature.`,
    });
  }
}

/**
 * Builds the replay of a schema statement. Statements such as CREATE TABLE AS need WITH NO DATA, because their rows are
 * replicated separately. The clause is added here because the origin does not add it to a statement that ran inside a
 * function.
 */
async function replayed(ddl: DdlStatement): Promise<ReplayedDdl> {
  const facts = await analyze('replayFacts', [ddl.statement]);
  const { renamed, runsScript, isSkippable, withoutRows: statement = ddl.statement } = facts;
  const statements = replayStatements({ ...ddl, statement }, facts);
  return { statements, renamed, runsScript, recordsEffects: ddl.own !== true, isSkippable };
}
