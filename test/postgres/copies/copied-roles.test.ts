import { expect, it, onTestFinished } from 'vitest';
import { ServerConnection } from '../../../src/postgres/connection.ts';
import { ControlClient } from '../../../src/postgres/control-client.ts';
import { readGlobals } from '../../../src/features/reclone/logical-copy/contents.ts';
import { findRoles, PARAMETER_ACLS } from '../../../src/features/reclone/logical-copy/found-roles.ts';
import { alignParameters, alignRoles, type ParameterAcl } from '../../../src/features/reclone/logical-copy/roles.ts';
import { startPostgres } from '../../support/postgres.ts';

const ROLES = 'CREATE ROLE team; CREATE ROLE z; CREATE ROLE y; CREATE ROLE x';
const PRIVILEGES = `
SELECT concat_ws(' ', roleid::regrole, member::regrole, grantor::regrole, admin_option, inherit_option, set_option)
FROM pg_auth_members UNION ALL
SELECT concat_ws(' ', parname, x.grantee::regrole, x.privilege_type, x.is_grantable)
FROM pg_parameter_acl, aclexplode(paracl) x ORDER BY 1`;

it('a logical copy replaces the grantors of memberships, and the privileges on parameters', async () => {
  const servers = await Promise.all([startPostgres(), startPostgres()]);
  onTestFinished(() => Promise.all(servers.map((server) => server.stop())).then(() => undefined));
  const [donor, recipient] = await Promise.all(servers.map((server) => server.connect()));
  await donor.query(`${ROLES}; GRANT team TO x; GRANT team TO z WITH ADMIN OPTION;
    GRANT team TO y WITH ADMIN OPTION GRANTED BY z; GRANT team TO x WITH INHERIT false GRANTED BY y;
    GRANT SET ON PARAMETER log_statement TO x WITH GRANT OPTION; GRANT ALTER SYSTEM ON PARAMETER app.mode TO PUBLIC`);
  await recipient.query(`${ROLES}; GRANT team TO x WITH ADMIN OPTION; GRANT team TO z GRANTED BY x;
    GRANT ALL ON PARAMETER log_statement, work_mem TO y`);

  const [from, to] = servers.map(({ host, port }) => ({ host, port, user: 'postgres', database: 'postgres' }));
  const reader = await ServerConnection.connect({ ...from, applicationName: 'test' });
  const globals = await readGlobals(reader, ['postgres']).finally(() => reader.end());
  const { roles, grants = [], settings, parameters } = globals;
  const client = new ControlClient({ ...to, applicationName: 'test' });
  await client.connect();
  try {
    const found = (await client.ask<ParameterAcl>(PARAMETER_ACLS)).rows;
    const statements = alignRoles(roles, grants, settings, await findRoles(client));
    for (const sql of [...statements, ...alignParameters(parameters, found)]) await client.ask(sql);
  } finally {
    await client.end();
  }
  expect((await recipient.query(PRIVILEGES)).rows).toEqual((await donor.query(PRIVILEGES)).rows);
});
