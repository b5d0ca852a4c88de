import { literal } from '../../../runtime/sql-text.ts';

/** The facts that determine the role under which statements on a table run; see catalog/sql/security/user-code.sql. */
export interface TableAccess {
  /** The table's qualified and quoted name. */
  readonly name: string;
  readonly owner: string;
  readonly ownerId: string;
  readonly isOfSuperuser: boolean;
  /**
   * The OIDs of all superusers at the time this object was built. Its other fields assume that the tables, types and C
   * functions owned by these roles can be trusted.
   */
  readonly superusers: readonly string[];
  /** True if a statement about the table can call a function that is not known to be harmless. */
  readonly hasCode: boolean;
  /** True if the owner cannot read and write all rows with its own privileges. */
  readonly needsView: boolean;
  /** The columns that an INSERT names; null if there is no INSERT. */
  readonly columns: readonly string[] | null;
  /** The names of the columns' types that are not built in. */
  readonly types: string;
}

export const needsOwner = ({ hasCode, isOfSuperuser }: TableAccess): boolean => hasCode && !isOfSuperuser;

export const nameArray = (columns: readonly string[] | null): string =>
  `${columns === null ? 'NULL' : `ARRAY[${columns.map(literal).join(', ')}]`}::pg_catalog.name[]`;
