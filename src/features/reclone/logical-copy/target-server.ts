import type { ConnectionOptions } from '../../../postgres/connection.ts';
import type { NodeId } from '../../../runtime/ids.ts';

/** The server that receives a logical copy. */
export interface TargetServer {
  readonly server: Omit<ConnectionOptions, 'database' | 'applicationName'>;
  readonly databases: readonly string[];
  /** The database to connect to while creating and renaming others; see `maintenanceDatabase`. */
  readonly maintenance: string;
  readonly node: NodeId;
  readonly cluster: string;
  /** The cluster's former names. */
  readonly supersedes?: readonly string[] | undefined;
  readonly stride: number;
  readonly allowUntestedVersion?: boolean | undefined;
  /** Whether the functions of ordinary roles may run as a superuser during the restore (`reclone.trust_roles`). */
  readonly trustsRoles?: boolean;
  /** The setting `type_oids`. Unless it is `local`, types get the OIDs that they have on the donor. */
  readonly typeOids?: 'cluster' | 'local';
}
