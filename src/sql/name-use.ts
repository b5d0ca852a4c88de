import type { Node, ObjectType, RangeVar } from '@pgsql/types';
import { parse } from './text/parser.ts';
import { applyRule, descendants, isOneOf, objectName, stringOf, stringsOf, unwrapAll } from './text/tree.ts';
import type { StatementRules } from './text/tree.ts';

/**
 * The names on which a schema statement may depend, and those whose meaning it changes. This is a prediction from the
 * text, and decides only which statements wait for each other (docs/internals/migrations.md).
 */
export interface NameUse {
  /** The words of the statement, its role and its search path. */
  readonly words: readonly string[];
  /** Each element affects the transactions that use all of its words. An empty element affects all transactions. */
  readonly changes: readonly (readonly string[])[];
}

/** Only this many characters of a statement are examined. */
const MAX_LENGTH = 16 * 1024;

/** The parts of a name. Null represents the first schema of the search path. */
type Name = readonly (string | null | undefined)[];

const WITHOUT_SCHEMA: readonly ObjectType[] = [
  'OBJECT_SCHEMA',
  'OBJECT_ROLE',
  'OBJECT_DATABASE',
  'OBJECT_EXTENSION',
  'OBJECT_LANGUAGE',
  'OBJECT_PUBLICATION',
  'OBJECT_EVENT_TRIGGER',
  'OBJECT_FDW',
  'OBJECT_FOREIGN_SERVER',
];
const PARTS_OF_TABLES: readonly ObjectType[] = ['OBJECT_TRIGGER', 'OBJECT_POLICY', 'OBJECT_RULE'];

const qualified = (parts: readonly string[], length = 2): Name => (parts.length < length ? [null, ...parts] : parts);

function nameOf(type: ObjectType | undefined, object: Node | undefined, relation?: RangeVar): Name {
  relation ??= unwrapAll(object && [object], 'RangeVar').at(0);
  if (relation !== undefined) return [relation.schemaname ?? null, relation.relname];
  if (isOneOf(type, WITHOUT_SCHEMA)) return [stringOf(object)];
  return qualified(objectName(object), isOneOf(type, PARTS_OF_TABLES) ? 3 : 2);
}

const rolesOf = ({ roles }: { readonly roles?: Node[] }): Name[] =>
  unwrapAll(roles, 'RoleSpec').map(({ rolename }) => [rolename]);

/** The statements that rename or remove something, or that apply to objects which they do not name. */
const CHANGES: Partial<StatementRules<Name[]>> = {
  AlterDefaultPrivilegesStmt: ({ options }) => {
    const schemas = unwrapAll(options, 'DefElem').find(({ defname }) => defname === 'schemas');
    return schemas === undefined ? [[]] : [...descendants(schemas, 'String')].map(({ sval }) => [sval]);
  },
  AlterEnumStmt: ({ typeName, oldVal }) => [qualified(stringsOf(typeName)), ...(oldVal ? [[null, oldVal]] : [])],
  AlterObjectSchemaStmt: ({ objectType, object, relation, newschema }) => {
    const name = nameOf(objectType, object, relation);
    return [name, [newschema, name.at(-1)]];
  },
  AlterOwnerStmt: ({ objectType, object, relation }) => [nameOf(objectType, object, relation)],
  DropOwnedStmt: rolesOf,
  DropRoleStmt: rolesOf,
  DropStmt: ({ removeType, objects = [] }) => objects.map((object) => nameOf(removeType, object)),
  GrantRoleStmt: ({ granted_roles: granted }) => unwrapAll(granted, 'AccessPriv').map((role) => [role.priv_name]),
  GrantStmt: ({ targtype, objtype, objects = [], is_grant: isGrant }) => {
    if (targtype === 'ACL_TARGET_ALL_IN_SCHEMA') return objects.map((schema) => [stringOf(schema)]);
    return isGrant ? [] : objects.map((object) => nameOf(objtype, object));
  },
  ReassignOwnedStmt: rolesOf,
  RenameStmt: ({ renameType, object, relation, subname, newname }) => {
    const name = (object ?? relation) === undefined ? [subname] : nameOf(renameType, object, relation);
    return [name, [...name.slice(0, -1), newname]];
  },
};

const wordsOf = (text: string): string[] => [...new Set(text.toLowerCase().match(/[\w\u0080-\uffff]+/g))];

export function nameUse(statement: string, role: string, searchPath: string): NameUse {
  const schemas = wordsOf(searchPath.replaceAll('$user', ''));
  const mayChange = statement.length <= MAX_LENGTH && !/^\s*create\b/i.test(statement);
  const parsed = mayChange ? parse(statement)?.at(0) : undefined;
  const names = (parsed && applyRule(CHANGES, parsed)) ?? [];
  return {
    words: wordsOf([role, ...schemas, statement.slice(0, MAX_LENGTH)].join(' ')),
    changes: names.map((name) => wordsOf(name.map((part) => (part === null ? schemas[0] : part)).join(' '))),
  };
}
