import { describeRequest, type Request } from '../program.ts';
import { Session } from '../session.ts';
import type { Target } from '../target.ts';

/** One session of a schedule. It runs either one transaction block or autocommit statements. */
export interface Client {
  readonly name: string;
  readonly node: number;
  readonly isBlock: boolean;
  /** The role that logs in, if it is not the owner of the tables. */
  readonly role?: string | undefined;
  /** The session's search_path. */
  readonly tenant?: string | undefined;
}

export interface Statement {
  readonly client: Client;
  readonly request: Request;
  /** The only row or key for which the statement competes with other sessions. COMMIT and ROLLBACK have none. */
  readonly key?: string;
  /** Whether the proxy cannot know the key, so that statements with other keys may wait briefly. */
  readonly isOpaque?: boolean;
}

/** During a `pause`, the open transactions stay idle for longer than any timeout of the lease. */
export type Step = Statement | 'pause';

/** The steps of a session that waits are postponed. Blocks that remain open at the end commit. */
export type Schedule = readonly Step[];

export const statementsOf = (schedule: Schedule): Statement[] => schedule.filter((step) => step !== 'pause');
export const clientsOf = (schedule: Schedule): Client[] => [
  ...new Set(statementsOf(schedule).map(({ client }) => client)),
];

export async function connect({ uri }: Target, { node, role, tenant }: Client): Promise<Session> {
  const url = new URL(uri(node));
  if (role !== undefined) url.username = role;
  const session = await Session.open(url.href);
  if (tenant !== undefined) await session.rows(`SET search_path = ${tenant}`);
  return session;
}

export function describeStep(step: Step): string {
  if (step === 'pause') return step;
  const { name, node, isBlock, role, tenant } = step.client;
  const traits = [`node ${node}`, isBlock ? 'block' : 'autocommit', role, tenant].filter((one) => one !== undefined);
  // Of a long VALUES list, only the first and the last row are shown.
  const text = describeRequest(step.request).replace(/(?<=\), )(\([^()]*\), ){10,}/, '..., ');
  return `${name} (${traits.join(', ')}): ${text}`;
}
