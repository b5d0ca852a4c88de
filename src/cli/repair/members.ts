import { CommandError, UNREACHABLE, type CommandService } from '../../cluster/links/command-channel.ts';
import type { Config } from '../../config/schema.ts';
import { errorCode } from '../../postgres/errors.ts';
import { dataNodes } from '../../proxy/parts.ts';
import { REPAIR_SERVICE, type RepairService } from '../../features/repair/service.ts';
import { openNodeService } from '../node-service.ts';

type Operations = RepairService['operations'];

/** A node that is reserved for this repair. Errors name the node. */
export interface Member {
  readonly id: number;
  readonly ask: <Name extends keyof Operations>(
    name: Name,
    input: Parameters<Operations[Name]>[0],
  ) => Promise<Awaited<ReturnType<Operations[Name]>>>;
}

export interface Nodes {
  readonly members: readonly Member[];
  /** For each of the other data nodes, why it cannot take part. */
  readonly absent: ReadonlyMap<number, string>;
}

const NOT_A_MEMBER =
  'it is not a member; if it cannot catch up because of the difference, undo the write directly on its server ' +
  '(docs/how-to/guard.md), or reclone it (docs/how-to/repair.md)';

/** Reserves all members while `work` runs. They are reserved in a fixed order, so one of two commands succeeds. */
export async function withMembers<T>(config: Config, work: (nodes: Nodes) => Promise<T>): Promise<T> {
  const services: CommandService[] = [];
  const members: Member[] = [];
  const absent = new Map<number, string>();
  try {
    for (const { id } of dataNodes(config).toSorted((a, b) => a.id - b.id)) {
      try {
        const service = await openNodeService(config, id, REPAIR_SERVICE);
        services.push(service);
        const member = memberOf(id, service);
        if (await member.ask('reserve', null)) members.push(member);
        else absent.set(id, NOT_A_MEMBER);
      } catch (error) {
        if (errorCode(error) !== UNREACHABLE) throw error;
        absent.set(id, (error as Error).message);
      }
    }
    return await work({ members, absent });
  } finally {
    await Promise.all(services.map((service) => service.close()));
  }
}

const memberOf = (id: number, service: CommandService): Member => ({
  id,
  ask: (name, input) =>
    service.call(name, input).catch((error: unknown) => {
      throw new CommandError(errorCode(error), `node ${id}: ${(error as Error).message}`);
    }) as Promise<never>,
});
