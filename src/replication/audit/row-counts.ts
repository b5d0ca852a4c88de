export const OPERATIONS = ['INSERT', 'UPDATE', 'DELETE'] as const;
export type Operation = (typeof OPERATIONS)[number];

/** The numbers of rows that a transaction has changed in one relation. */
export type RowCounts = Record<Operation, number>;

export const noRows = (): RowCounts => ({ INSERT: 0, UPDATE: 0, DELETE: 0 });
