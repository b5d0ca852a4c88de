import type { InjectedSegment } from '../../backend/segments.ts';
import { TemporaryNames } from '../../backend/temporary-names.ts';

/** The temporary objects of a backend. Only the files of this folder assign the fields. */
export class TemporaryState {
  /** The statement that the proxy sent to set up the backend's temporary schema. */
  opened: InjectedSegment | undefined;
  any = false;
  readonly names = new TemporaryNames();
  /**
   * True if the session has created a temporary view, domain or other object through which a read may call functions.
   * The statement classifier, which all sessions share, does not know such objects.
   */
  hidesCalls = false;
  /** True if the session has created a temporary object that may take advisory locks. */
  definesLocks = false;
  /** True if the use of a temporary object may lock rows or tables. The schema model omits the object. */
  hidesLocks = false;
  /** True if some temporary table has ON COMMIT DROP or ON COMMIT DELETE ROWS. */
  actsAtCommit = false;
  /** True if the schema statement in progress changes a temporary object. */
  isChanged = false;
  /**
   * True while the temporary schema is renamed, because the current statement may create a sequence in it. The proxy
   * emulates temporary relations with unlogged ones, which PostgreSQL refuses to create in a schema named pg_temp_N.
   */
  isSchemaRenamed = false;

  get isOpen(): boolean {
    return this.opened !== undefined && this.opened.failed === undefined;
  }

  beginSchemaStatement({ isChanged }: { readonly isChanged: boolean }): void {
    this.isChanged = isChanged;
  }

  createdCallingObject(): void {
    this.hidesCalls = true;
  }

  definedLockingObject(): void {
    this.definesLocks = true;
  }

  /** Called when the server reports a temporary object whose use may take locks. */
  mayLockUnseen(): void {
    this.names.disable();
    this.hidesLocks = true;
  }
}
