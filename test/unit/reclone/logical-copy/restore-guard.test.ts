import { beforeAll, expect, it } from 'vitest';
import { guardPostData } from '../../../../src/features/reclone/logical-copy/restore-guard.ts';
import { statementsOf } from '../../../../src/features/reclone/logical-copy/script.ts';
import { loadParser } from '../../../../src/sql/text/parser.ts';

beforeAll(loadParser);

const STEP = /unblock|block|EXCLUDE|PRIMARY|CREATE \w+|CLUSTER|REPLICA|STATISTICS|COMMENT|FOREIGN/;
const steps = (script: string) => [...guardPostData(statementsOf(script), 'd', 'o')].map((sql) => STEP.exec(sql)?.[0]);

it('unblocks functions once for index builds that alternate with other statements', () => {
  expect(
    steps(`ALTER TABLE a ADD CONSTRAINT x EXCLUDE (i WITH =); COMMENT ON CONSTRAINT x ON a IS '';
      ALTER TABLE a ADD CONSTRAINT p PRIMARY KEY (i);
      CREATE INDEX b ON a (f(i)); ALTER TABLE a CLUSTER ON b; ALTER INDEX b ALTER COLUMN 1 SET STATISTICS 5;
      CREATE UNIQUE INDEX c ON a (j); ALTER TABLE a REPLICA IDENTITY USING INDEX c;
      CREATE INDEX d ON a (k); ALTER TABLE a ADD CONSTRAINT f FOREIGN KEY (k) REFERENCES a (j);`),
  ).toEqual([
    ...['PRIMARY', 'unblock', 'EXCLUDE', 'CREATE INDEX', 'CREATE UNIQUE', 'CREATE INDEX', 'block'],
    ...['COMMENT', 'CLUSTER', 'STATISTICS', 'REPLICA', 'FOREIGN'],
  ]);
});

it('accepts names that look like the start of a function body', () => {
  const script = 'CREATE POLICY p ON a USING (EXISTS (SELECT FROM public.begin atomic)); CREATE INDEX b ON a (i);';
  expect(steps(script)).toEqual(['CREATE POLICY', 'unblock', 'CREATE INDEX', 'block']);
});

it('creates a publication in syntax that the parser lacks with the functions blocked', () => {
  const script = 'CREATE INDEX b ON a (i); CREATE PUBLICATION p FOR ALL TABLES EXCEPT (TABLE ONLY a);';
  expect(steps(script)).toEqual(['unblock', 'CREATE INDEX', 'block', 'CREATE PUBLICATION']);
});

it.each([
  'ALTER TABLE a ADD CONSTRAINT c CHECK (f(a) NEWER SYNTAX);',
  'CREATE INDEX b ON a (i) NEWER SYNTAX;',
  'CREATE "publication" p NEWER SYNTAX;',
  // The names keep the two statements in one text.
  'CREATE PUBLICATION p FOR ALL TABLES EXCEPT (TABLE begin atomic); ALTER TABLE a ADD CHECK (f(a));',
])('refuses any other text that the parser rejects: %s', (script) => {
  expect(() => steps(script)).toThrow('could not parse the schema');
});
