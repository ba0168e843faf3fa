// The routes with which operators look at a schedule and remove it.

import { scheduleMethods } from '../recipes/schedules/schedule.ts';
import { remove } from '../recipes/schedules/table.ts';
import { type RecipeRequest, write } from './request.ts';

export async function showSchedule({ recipes, name, read }: RecipeRequest): Promise<object> {
  return { schedule: await scheduleMethods(recipes).scheduleStatus(name, read) };
}

export async function removeSchedule(request: RecipeRequest): Promise<object> {
  const { recipes, name, once } = request;
  // The write would create the recipes' partition, or migrate it. A mistyped name must not cause
  // that, so the schedule is looked up first.
  const isUnknown =
    once.idempotencyKey === undefined && !(await scheduleMethods(recipes).scheduleStatus(name));
  return { found: !isUnknown && (await write(request, remove, { name }, once)) };
}
