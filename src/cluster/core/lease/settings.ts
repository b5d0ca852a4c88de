import type { LeaseSettings, PeerTimeouts } from '../../../commit/core/lease-times.ts';
import type { NodeId } from '../../../runtime/ids.ts';

export interface LeaseNodeSettings extends PeerTimeouts {
  readonly self: NodeId;
  readonly lease: LeaseSettings;
}
