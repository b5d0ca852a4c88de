import type { Logins } from '../../ports/logins.ts';
import type { ToCore } from '../calls.ts';

export const remoteLogins = (core: ToCore): Logins => ({
  beginLogin: (database) => core.request('beginLogin', database),
  endLogin: (ticket) => core.request('endLogin', ticket),
  checkLimits: (...login) => core.request('checkLimits', ...login),
  claimCronRun: (client, digest) => core.request('claimCronRun', client, digest),
});
