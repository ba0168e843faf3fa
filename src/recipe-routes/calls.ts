// The commands and queries of the recipes (locks, elections, sequences, queues, schedules) as
// `kommander/client` sends them: in a batch, or alone to `POST /v1/recipes`. The client runs the
// callers' side of the recipes itself, such as the renewal of a lease. The routes for other
// programs are beside this file.

import { invalidArgument } from '../base/errors.ts';
import { type Rule, timerMsMax } from '../base/option-table.ts';
import { isObject } from '../base/plain-object.ts';
import { escapeControlCharacters } from '../base/shown-json.ts';
import {
  batchLimits,
  consistencies,
  type RecipeOperation,
  type RecipeOutcome,
} from '../client/protocol/batch.ts';
import { countAs } from '../http/batch.ts';
import { checkFields, idempotencyRules } from '../http/fields.ts';
import type { BatchOperations, HttpContext } from '../http/group.ts';
import {
  type CallerTiming,
  callerTiming,
  idempotentWriteOptions,
  scopedOptions,
  writeTimeoutMs,
} from '../http/idempotency.ts';
import { whileWaiting } from '../http/waits.ts';
import type { ReadOptions } from '../index.ts';
import { type HttpAnswer, jsonOf, parseInteger, parseQuery } from '../net/index.ts';
import { partitionIdOf } from '../recipes/node/partition.ts';
import { awaitChange, checkedCall } from '../recipes/node/remote-recipes.ts';
import { addAll, type NewJob } from '../recipes/queues/add-commands.ts';
import { checkNumbers } from './numbers.ts';
import type { RecipeService } from './request.ts';

/** Milliseconds for which a long-polling query is held open, at most. */
const heldMsMax = 10_000;

const commandRules = new Map(Object.entries(idempotencyRules));
const queryRules = new Map(
  Object.entries<Rule>({
    consistency: { choices: consistencies },
    maxStalenessMs: { min: 0, max: timerMsMax },
    unlike: { expected: 'text', accepts: (value) => typeof value === 'string' },
    waitMs: { min: 1, max: heldMsMax },
  }),
);

export function recipeOperations(service: RecipeService): BatchOperations {
  return {
    names: ['recipe'],
    begin(context, body) {
      checkNumbers(body);
      return {
        async run(fields, part) {
          // A long poll is idle and has its own limits, so it does not count as a request.
          if ('waitMs' in fields) countAs(context, part, 0);
          return {
            at: part.position,
            ...(await runCall(service, context, fields, part)),
          };
        },
      };
    },
  };
}

function isRecipeCall(given: unknown): given is Readonly<Record<string, unknown>> {
  return isObject(given) && given.op === 'recipe';
}

export async function callAlone(service: RecipeService, context: HttpContext): Promise<HttpAnswer> {
  const age = parseQuery(context.query, ['age-ms'])['age-ms'];
  const ageMs = parseInteger('age-ms', age, { min: 0, max: Number.MAX_SAFE_INTEGER });
  // No other call of a client comes near the limit.
  const body = await context.readBody(batchLimits.bytesMax, 'job');
  const given = jsonOf(body);
  if (!isRecipeCall(given))
    throw invalidArgument('body', 'the body must be the JSON of an operation "recipe"');
  checkNumbers(body);
  const timing = callerTiming(context);
  const outcome = await runCall(service, context, ageMs ? { ...given, ageMs } : given, timing);
  const headers = { 'kommander-node': service.node.nodeId };
  return { status: 200, headers, body: `${escapeControlCharacters(JSON.stringify(outcome))}\n` };
}

/** @throws INVALID_ARGUMENT, PERMISSION_DENIED, and as the command or query */
async function runCall(
  service: RecipeService,
  context: HttpContext,
  fields: Readonly<Record<string, unknown>>,
  timing: CallerTiming,
): Promise<RecipeOutcome> {
  const { call, isCommand } = checkedCall(fields.call);
  checkFields(fields, isCommand ? commandRules : queryRules, 'call');
  if (call.kind === addAll.kind)
    for (const { json } of (call as object as { jobs: NewJob[] }).jobs) checkNumbers(json);
  const operation = fields as object as RecipeOperation;
  const { unlike, waitMs, consistency, maxStalenessMs } = operation;
  if ((unlike === undefined) !== (waitMs === undefined))
    throw invalidArgument('waitMs', '"unlike" and "waitMs" belong together');
  const { caller, signal } = context;
  caller.check(isCommand ? 'write' : 'read', { key: call.name });
  const recipes = service.recipes.context();
  let result: unknown;
  if (isCommand) {
    const idempotency = scopedOptions(
      caller,
      call.name,
      idempotentWriteOptions(operation, service, timing),
    );
    result = await recipes.write(call, { timeoutMs: writeTimeoutMs, ...idempotency });
  } else if (unlike === undefined || waitMs === undefined) {
    result = await recipes.query(call, { consistency, maxStalenessMs } as ReadOptions);
  } else {
    result = await whileWaiting(service, context, () =>
      awaitChange(recipes, { call, unlike }, { timeoutMs: waitMs, signal }),
    );
    // The token may have expired or been revoked during the wait.
    (await context.authorize()).check('read', { key: call.name });
  }
  const partitionId = partitionIdOf(recipes);
  const leader = partitionId === undefined ? undefined : service.node.leaderOf(partitionId);
  return { result, leader: leader ?? null };
}
