import type { ClientCommits } from '../cluster/clients/client-commits.ts';
import type { ClusterNode } from '../cluster/node.ts';
import type { Config } from '../config/schema.ts';
import { NODES_SERVICE, NodesService, type OwnRole } from '../features/join/nodes-service.ts';
import type { Maintenance } from './operations/maintenance.ts';
import type { Supervisor } from './supervisor.ts';
import type { Voter } from './voter.ts';

/** The parts that a witness lacks. */
interface DataParts {
  readonly node: ClusterNode;
  readonly commits: ClientCommits;
  readonly maintenance: Maintenance;
}

/** Lets `pgmm nodes` use this node. */
export function serveNodeChanges(
  config: Config,
  { nodesFile: file }: Pick<Supervisor, 'nodesFile'>,
  voter: Voter,
  data?: DataParts,
): void {
  const own = data && ownRole(config, voter, data);
  voter.links.commands.register(NODES_SERVICE, () => new NodesService({ config, file, list: voter.nodes, own }));
}

function ownRole({ node: self }: Config, { nodes, departure }: Voter, parts: DataParts): OwnRole {
  const { node, commits, maintenance } = parts;
  const objectionToResigning = (): string | undefined => {
    const { members, clientPrepared } = node.core.logState;
    // A follower could never commit such a transaction.
    const onlyHere = clientPrepared
      .heldBy(self)
      .find(({ holders }) => !holders.some((id) => id !== self && members.has(id)));
    return (
      nodes.objectionToResigning ??
      (onlyHere && `no other member has the prepared transaction "${onlyHere.name}", which must be finished first`)
    );
  };
  return {
    problem: () => commits.outdated,
    objectionToResigning,
    resign: async () => {
      const objection = objectionToResigning();
      nodes.isResigning = false;
      if (objection !== undefined) return objection;
      maintenance.keepOutUntilRestart(() => (nodes.isResigning = false));
      nodes.isResigning = true;
      await departure.handOver();
      if (node.core.logState.members.has(self)) return 'it is still a member';
      return nodes.isInLog(self) ? 'it is still a voter' : undefined;
    },
  };
}
