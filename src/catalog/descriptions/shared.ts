// The catalogs that all databases of a server share.
import { ownLimit } from '../../sql/lifted-limit.ts';
import {
  added,
  compared,
  computed,
  flag,
  form,
  included,
  ITSELF,
  local,
  object,
  onlyByVerify,
  optional,
  plain,
  privileges,
  role,
  roleName,
  sameMajor,
  sorted,
  type Catalog,
  type Rows,
} from './forms.ts';
import { encoding } from './objects.ts';

const THIS_DATABASE = '(SELECT d.oid FROM pg_database d WHERE d.datname = current_database())';

/** A database that was dropped and created again lacks the comment that initdb wrote. */
const IS_USERS_COMMENT = `x.description NOT IN
  ('default administrative connection database', 'default template for new databases')`;

/**
 * The comments or labels of roles, and that of the database. The database's OID does not tell whether initdb created
 * it, because a logical copy creates every database again.
 */
const about = (kind: string, isUsers = 'true'): Rows[] => [
  {
    owner: ['x.classoid', 'x.objoid'],
    name: `'${kind} on ' || i.type || ' ' || i.identity`,
    where: `x.classoid = 'pg_authid'::regclass`,
  },
  {
    name: `'${kind} on database'`,
    where: `x.classoid = 'pg_database'::regclass AND x.objoid = ${THIS_DATABASE} AND ${isUsers}`,
  },
];

export const SHARED_CATALOGS: Readonly<Record<string, Catalog>> = {
  pg_authid: compared(
    ITSELF,
    included('oid rolname'),
    flag('rolsuper rolinherit rolcreaterole rolcreatedb rolcanlogin rolreplication rolbypassrls'),
    plain('rolconnlimit rolvaliduntil'),
    // Verifiers that differ are only a warning (cli/verify/passwords.ts).
    computed('rolpassword', `CASE WHEN x.rolpassword IS NOT NULL THEN 'set' END`),
  ),
  pg_auth_members: compared(
    {
      name: `'membership of ' || ${roleName('x.member')} || ' in ' || ${roleName('x.roleid')}`,
      where: 'x.member >= 16384',
    },
    included('oid roleid member'),
    plain('admin_option'),
    added('inherit_option', 'SELECT a.rolinherit FROM pg_authid a WHERE a.oid = x.member'),
    added('set_option', 'true'),
    // Before PostgreSQL 16 the grantor has no effect, and can be a role that was dropped. Later versions record the
    // server's own bootstrap superuser, whose OID is 10, for every superuser.
    sameMajor(
      computed('grantor', `CASE WHEN ${optional('oid')} IS NOT NULL THEN ${roleName('nullif(x.grantor, 10)')} END`),
    ),
  ),
  pg_db_role_setting: compared(
    {
      name: `'settings of ' || concat_ws(' in ', 'role ' || nullif(x.setrole, 0)::regrole,
        CASE WHEN x.setdatabase <> 0 THEN 'database' END)`,
      where: `x.setdatabase IN (0, ${THIS_DATABASE})`,
    },
    included('setdatabase setrole'),
    sorted('setconfig'),
  ),
  pg_database: compared(
    { name: `'database'`, where: 'x.datname = current_database()' },
    included('oid datname daticulocale'),
    role('datdba'),
    privileges('datacl', `'d'`, 'x.datdba'),
    form(ownLimit)('datconnlimit'),
    flag('datistemplate datallowconn'),
    onlyByVerify(
      encoding('encoding'),
      plain('datlocprovider datcollate datctype'),
      sameMajor(added('datlocale', optional('daticulocale'))),
      added('daticurules'),
      object('pg_tablespace', 'dattablespace'),
    ),
    local('VACUUM sets it', 'datfrozenxid datminmxid'),
    local('it is a hint that a later login clears', 'dathasloginevt'),
    local("it is the version of the server's library", 'datcollversion'),
  ),
  pg_tablespace: compared(
    ITSELF,
    included('oid spcname'),
    role('spcowner'),
    privileges('spcacl', `'t'`, 'x.spcowner'),
    sorted('spcoptions'),
  ),
  pg_parameter_acl: compared(ITSELF, included('oid parname'), privileges('paracl')),
  pg_shdescription: compared(about('comment', IS_USERS_COMMENT), included('objoid classoid'), plain('description')),
  pg_shseclabel: compared(about('security label'), included('objoid classoid'), plain('provider label')),
};
