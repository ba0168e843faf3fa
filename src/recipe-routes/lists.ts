// The routes that list queues, locks and schedules. Read-only tokens may use them, and get names,
// counts and times, but no text of an application: no error, and no owner, which may be the value
// of an election.

import type { Caller } from '../http/caller.ts';
import { consistencyNames, parseConsistency } from '../http/parameters.ts';
import { jsonAnswer, parseInteger, parseQuery } from '../net/index.ts';
import { ask } from '../recipes/calls/context.ts';
import { emptyState } from '../recipes/state.ts';
import { type Listed, pageMax, pageReaders } from '../recipes/watching/lists.ts';
import { overview } from '../recipes/watching/overview.ts';
import type { RecipeRoute } from './request.ts';

export function listing(list: keyof Listed): RecipeRoute {
  return {
    openTo: 'every-token',
    isForPages: true,
    async answer(service, { caller, query }) {
      const parameters = parseQuery(query, ['prefix', 'after', 'limit', ...consistencyNames]);
      const { prefix = '', after = '' } = parameters;
      checkPrefix(caller, prefix);
      const max = pageMax[list];
      const limit = parseInteger('limit', parameters.limit, { min: 1, max }) ?? max;
      const read = parseConsistency(parameters);
      const request = { prefix, after, limit };
      const { entries, next } = await pageReaders[list](service.recipes.context(), request, read);
      return jsonAnswer(200, shownTo(caller, { [list]: entries, next }));
    },
  };
}

/**
 * The dashboard asks every second, so this route needs no quorum, and does not start the recipes if
 * they are unused.
 */
export const showOverview: RecipeRoute = {
  openTo: 'every-token',
  async answer({ recipes, clock }, { caller, query }) {
    const { prefix = '' } = parseQuery(query, ['prefix']);
    checkPrefix(caller, prefix);
    const asked = { prefix, nowMs: Math.floor(clock.wallMs()) };
    const found = recipes.isUsed()
      ? await ask(recipes.context(), overview, asked, { consistency: 'local' })
      : overview.run(emptyState(), asked);
    return jsonAnswer(200, shownTo(caller, found));
  },
};

function checkPrefix(caller: Caller, prefix: string): void {
  if (caller.access !== 'read-only') caller.check('read', { prefix });
}

function shownTo(caller: Caller, answer: object): object {
  if (caller.access !== 'read-only') return answer;
  const blanked = (field: string, value: unknown): unknown =>
    field === 'error' || field === 'nodeId' ? '' : (value ?? null);
  return JSON.parse(JSON.stringify(answer, blanked)) as object;
}
