import type { ConnectionOptions } from '../../postgres/connection.ts';
import type { NodeId } from '../../runtime/ids.ts';

/** The server that is copied to. */
export interface TargetServer {
  /** Without database and application name. */
  readonly server: Omit<ConnectionOptions, 'database' | 'applicationName'>;
  readonly databases: readonly string[];
  /** See maintenanceDatabase. */
  readonly maintenance: string;
  readonly node: NodeId;
  readonly cluster: string;
  readonly stride: number;
  /** The functions of ordinary roles may run with the proxy's role; see restore-guard.ts. */
  readonly trustsRoles?: boolean;
}
