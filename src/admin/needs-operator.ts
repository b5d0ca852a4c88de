/** Thrown when a member cannot add the new node without an operator's help, so that a retry would be pointless. */
export class NeedsOperator extends Error {
  override readonly name = 'NeedsOperator';
}

/** The HTTP status that reports a NeedsOperator error. */
export const NEEDS_OPERATOR = 507;
