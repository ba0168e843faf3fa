// The routes with which operators look at schedules and remove them.

import { consistencyNames, parseConsistency } from '../../http/parameters.ts';
import { jsonAnswer, parseInteger, parseQuery } from '../../net/index.ts';
import { ask } from '../calls/context.ts';
import { scheduleMethods } from '../schedules/schedule.ts';
import { names, remove } from '../schedules/table.ts';
import type { RecipeRoute } from './request.ts';
import { type RecipeRequest, write } from './request.ts';

/** The schedules in one answer. Each may have a hundred runs. */
const pageMax = 100;

export const listSchedules: RecipeRoute = {
  openTo: 'key-holders',
  async answer(service, { caller, query }) {
    const parameters = parseQuery(query, ['prefix', 'after', 'limit', ...consistencyNames]);
    const { prefix = '', after = '' } = parameters;
    caller.check('read', { prefix });
    const limit = parseInteger('limit', parameters.limit, { min: 1, max: pageMax }) ?? pageMax;
    const read = parseConsistency(parameters, 'linearizable');
    const recipes = service.recipes.context();
    const all = await ask(recipes, names, {}, read);
    const rest = all.filter((name) => name.startsWith(prefix) && name > after).sort();
    const methods = scheduleMethods(recipes);
    const page = await Promise.all(
      rest.slice(0, limit).map((name) => methods.scheduleStatus(name, read)),
    );
    const next = rest.length > limit ? rest[limit - 1] : undefined;
    return jsonAnswer(200, { schedules: page.filter((each) => each !== undefined), next });
  },
};

export async function showSchedule({ recipes, name, read }: RecipeRequest): Promise<object> {
  return { schedule: await scheduleMethods(recipes).scheduleStatus(name, read) };
}

export async function removeSchedule(request: RecipeRequest): Promise<object> {
  const { recipes, name, once } = request;
  // A mistyped name must not be the first use of the recipes, which ends the way back.
  const isUnknown =
    once.idempotencyKey === undefined && !(await scheduleMethods(recipes).scheduleStatus(name));
  return { found: !isUnknown && (await write(request, remove, { name }, once)) };
}
