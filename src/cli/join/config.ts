import type { Invitation } from '../../features/join/invitation.ts';
import { DEFAULTS } from '../../config/defaults.ts';
import { readValue, secretIn } from '../../config/file-text.ts';
import type { NodeConfig } from '../../config/schema.ts';
import { nodeId } from '../../runtime/ids.ts';
import { addressesOf, ownAddress } from '../init/addresses.ts';
import type { WrittenConfig } from '../init/config-text.ts';
import { absolute, peerTlsOf, postgresOf, type MachineOptions } from '../init/options.ts';
import { fetchWelcome, fetchInvitation } from './members.ts';
import { joinToken, type Welcome } from '../../features/join/welcome.ts';
import type { Limits } from '../../features/standby/limits.ts';

export interface JoinOptions extends MachineOptions {
  readonly member?: string;
  readonly secretFile?: string;
  readonly token?: string;
  readonly force?: true;
  readonly node?: string;
  readonly dropSlots?: true;
  readonly witness?: true;
  readonly prepare?: Limits;
}

/** All the information that a member sends to a joining node. */
export interface JoinInfo extends Welcome {
  readonly invitation: Invitation;
}

export async function fetchJoinInfo({ member, secretFile, token, config }: JoinOptions): Promise<JoinInfo> {
  if (member === undefined || (secretFile ?? token) === undefined)
    throw new Error(`${config} does not exist: --member, and --token or --secret-file, are required to write it`);
  if (secretFile !== undefined) {
    const secret = readValue('--secret-file', secretFile, secretIn);
    const invitation = await fetchInvitation(member, secret);
    return { ...(await fetchWelcome(member, joinToken(secret))), invitation };
  }
  const welcome = await fetchWelcome(member, token!);
  return { ...welcome, invitation: await fetchInvitation(member, welcome.secret) };
}

/**
 * Builds this machine's configuration from the settings that a running node has sent. If `replaces` is true, the
 * machine takes the ID of an existing node.
 */
export function joiningConfig(
  options: JoinOptions,
  { invitation, secret }: JoinInfo,
  replaces: boolean,
): WrittenConfig {
  const { certificateName } = options;
  const { cluster, nodes, databases, advisoryLocks, stride, adminAccess = DEFAULTS.admin.access, guard } = invitation;
  const id = nodeId(replaces ? formerId(invitation, options) : newId(invitation, options));
  const peerTls = peerTlsOf(options, invitation.peerTls ?? 'prefer');
  if (peerTls === undefined && invitation.peerTls === 'require')
    throw new Error(
      `cluster "${cluster}" requires peer_tls: specify --peer-ca-file, --peer-cert-file and --peer-key-file`,
    );
  const host = options.address ?? ownAddress();
  const own = addressesOf(host, options.port);
  const { host: server, port, user } = postgresOf(options);
  const { witness = false } = options;
  const self = {
    id,
    peer: own.peer,
    ...(!witness && { postgres: { host, port }, client: own.client }),
    witness,
    follower: false,
    certificateName,
  };
  return {
    node: id,
    cluster,
    supersedes: invitation.supersedes,
    maxConnections: invitation.maxConnections,
    poolTimes: invitation.poolTimes,
    secret,
    dataDir: options.dataDir,
    own,
    databases,
    peerTls,
    guard,
    admin: { access: adminAccess, join: invitation.challenge === undefined ? 'manual' : 'automatic' },
    postgres: { host: server, port, user },
    passwordFile: absolute(options.postgresPasswordFile),
    nodes: [...nodes.filter((one) => one.id !== id), self].map(entryInFile),
    shared: {
      ...(advisoryLocks !== DEFAULTS.advisory_locks && { advisory_locks: advisoryLocks }),
      ...(stride !== DEFAULTS.sequences.stride && { sequences: { stride } }),
    },
  };
}

/** Converts a node to its entry under `nodes` in the configuration file. */
export const entryInFile = ({ witness, follower, certificateName, ...one }: NodeConfig): object => ({
  ...one,
  ...(witness && { witness }),
  ...(follower && { follower }),
  ...(certificateName !== undefined && { certificate_name: certificateName }),
});

function newId({ nodes, cluster }: Invitation, { node }: JoinOptions): number {
  const id = node === undefined ? Math.max(...nodes.map((one) => one.id)) + 1 : Number(node);
  if (nodes.some((one) => one.id === id)) throw new Error(`node ${id} already exists in cluster "${cluster}"`);
  return id;
}

function formerId({ nodes, hasReferee }: Invitation, { node, config }: JoinOptions): number {
  const ids: number[] = nodes.filter(({ witness }) => !witness).map(({ id }) => id);
  if (!ids.includes(Number(node))) throw new Error(`--node: expected the node to replace, one of ${ids.join(', ')}`);
  if (hasReferee)
    throw new Error(`the referee settings are not sent to new nodes: write ${config} based on the other node's file`);
  if (nodes.length < 3)
    throw new Error('the other nodes are not a majority that could admit it: use "pgmm nodes remove" and "pgmm join"');
  return Number(node);
}
