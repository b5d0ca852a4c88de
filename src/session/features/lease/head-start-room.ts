// A statement with NOWAIT or SKIP LOCKED never shows as a waiter, so a head start must end before it runs
// (docs/internals/head-start.md). The grant of scopes sees to that. This file serves the statements without scopes.

import type { PgError } from '../../../runtime/errors.ts';
import { impatientAmong, WHOLE_DATABASE, type Scope } from '../../../sql/core/scopes.ts';
import { locksTables } from '../../../sql/kinds.ts';
import type { Demand } from '../../backend/statements.ts';
import type { BaseContext, Coroutine } from '../../context.ts';
import { mayMeetHeadStart } from '../../query/route.ts';
import { waitFor, watch } from '../../wait.ts';
import { harmlessNames } from '../temporary/temporary-names.ts';
import { expandExecute } from './scopes.ts';

/** Returns undefined while the schema has yet to be read. */
function scopesOf(context: BaseContext, demand: Demand): readonly Scope[] | undefined {
  const { transaction, classifier, commits, database, link } = context;
  const { source, kind } = expandExecute(context, demand);
  if (source === undefined || locksTables(kind)) return [WHOLE_DATABASE];
  const analysis = transaction.lease.analyze(classifier, commits.lease.claims, database, context.hooks.log);
  if (!analysis.isReady(context.wake)) return undefined;
  return analysis.analyzer?.scopesOf(source, link, harmlessNames(context)) ?? [WHOLE_DATABASE];
}

/** Ends the head starts whose locks the statement would not wait for. Returns false until they have rolled back. */
export function makeRoom(context: BaseContext, demand: Demand): boolean {
  if (!mayMeetHeadStart(context, demand)) return true;
  const scopes = scopesOf(context, demand);
  if (scopes === undefined) return false;
  const impatient = impatientAmong(scopes);
  if (impatient.length === 0) return true;
  const { headStarts } = context.commits.lease;
  const { lease } = context.transaction;
  const request = JSON.stringify([headStarts.edition, impatient]);
  if (lease.room?.request !== request) {
    const freed = Promise.resolve(headStarts.makeRoom(context.database, impatient));
    lease.room = { request, isOver: watch(context, freed).isOver };
  }
  return lease.room.isOver();
}

/** Waits until `makeRoom` returns true. Returns an error after a cancel request. */
export const awaitRoom = (context: BaseContext, demand: Demand): Coroutine<PgError | undefined> =>
  waitFor(context, 'head starts', { isOver: () => makeRoom(context, demand) });
