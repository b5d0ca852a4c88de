import type { Classifier } from '../../sql/classifier.ts';
import type { LexicalSettings } from '../../sql/text/reading.ts';
import type { TableNames } from '../../sql/scopes/plan.ts';
import type { XidPolicy } from '../../sql/stored-xids.ts';
import type { Statements } from '../backend/statements.ts';

/** The state on which a classification depends. `Context` provides it, and classifying does not change it. */
export interface ClassifyState {
  readonly classifier: Pick<
    Classifier,
    'examine' | 'classify' | 'namesWatched' | 'sequenceNames' | 'storedXids' | 'isIncomplete'
  > &
    Partial<Pick<Classifier, 'hasVolatileTypes'>>;
  readonly link: LexicalSettings;
  readonly commits?: { readonly isFollower: boolean };
  readonly backend: {
    readonly statements: Pick<Statements, 'find'>;
    readonly temporary?: { readonly names: TableNames };
  };
  readonly storedXids?: XidPolicy | undefined;
  readonly readsMayWrite?: boolean;
  readonly queriesMayLock?: boolean;
  readonly transaction?: {
    readonly schema?: { readonly any: boolean };
  };
}
