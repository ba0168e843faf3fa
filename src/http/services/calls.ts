// The calls of services as `kommander/client` sends them: in a batch, or alone.

import { invalidArgument } from '../../base/errors.ts';
import { aFlag, type Rule, timerMsMax } from '../../base/option-table.ts';
import { isObject } from '../../base/plain-object.ts';
import { harmless } from '../../base/shown-json.ts';
import { batchLimits, consistencies } from '../../client/protocol/batch.ts';
import {
  type CommandGroupOutcome,
  callBytesMax,
  keyAt,
  type ServiceOperation,
  type ServiceOutcome,
} from '../../client/protocol/services.ts';
import { packValue } from '../../client/protocol/values.ts';
import { type Answer, jsonOf, parseInteger, parseQuery } from '../../net/index.ts';
import type { ReadOptions } from '../../node/shared/api/calls.ts';
import { countAs } from '../batch.ts';
import type { Caller } from '../caller.ts';
import { checkFields, type Fields, onceRules } from '../fields.ts';
import type { BatchOperations, HttpContext } from '../group.ts';
import { onceOptions } from '../idempotency.ts';
import { type Admitted, admitCall, type ServedServices, serviceNamed } from './access.ts';
import { parseGroup, writeGroup } from './command-groups.ts';
import { answerText, givenIn, runCommand, runQuery, verdictOf } from './running.ts';

const callRules = new Map(
  Object.entries<Rule>({
    ...onceRules,
    name: { expected: 'text', accepts: (name) => typeof name === 'string' },
    input: { expected: 'text', accepts: (input) => typeof input === 'string' },
    waitForMessages: aFlag,
    consistency: { choices: consistencies },
    maxStalenessMs: { min: 0, max: timerMsMax },
  }),
);

export function serviceOperations(state: ServedServices): BatchOperations {
  return {
    names: ['service', 'commands'],
    begin: (context) => ({
      async run(fields, part) {
        const { at } = part;
        const onCount = (count: number): void => countAs(context, part, count);
        const outcome = await runOperation(state, context.caller, fields, onCount);
        return charsOf(outcome.result) > batchLimits.bytesMax
          ? { at, tooLarge: true }
          : { at, ...outcome };
      },
    }),
  };
}

export async function callAlone(state: ServedServices, context: HttpContext): Promise<Answer> {
  const age = parseQuery(context.query, ['age-ms'])['age-ms'];
  const ageMs = parseInteger('age-ms', age, { min: 0, max: Number.MAX_SAFE_INTEGER });
  const given = jsonOf(await context.readBody(callBytesMax, 'input'));
  if (!isObject(given) || (given.op !== 'service' && given.op !== 'commands'))
    throw invalidArgument(
      'body',
      'this route is for kommander/client; call POST /v1/services/SERVICE/NAME instead',
    );
  const part = { at: 0, requestCount: 1 };
  try {
    const onCount = (count: number): void => countAs(context, part, count);
    const fields = ageMs ? { ...given, ageMs } : given;
    const outcome = await runOperation(state, context.caller, fields, onCount);
    const headers = { 'kommander-node': state.node.nodeId };
    return { status: 200, headers, body: `${harmless(JSON.stringify(outcome))}\n` };
  } finally {
    countAs(context, part, 1);
  }
}

/** @param onCount learns how many requests a group counts as */
async function runOperation(
  state: ServedServices,
  caller: Caller,
  fields: Fields,
  onCount: (count: number) => void,
): Promise<ServiceOutcome | CommandGroupOutcome> {
  if (typeof fields.service !== 'string')
    throw invalidArgument('service', '"service" must be text');
  const service = serviceNamed(state, fields.service);
  if (fields.op === 'commands') {
    const group = parseGroup(fields);
    onCount(group.calls.length);
    return await writeGroup(service, caller, group);
  }
  checkFields(fields, callRules, 'service');
  const operation = fields as Partial<ServiceOperation>;
  const { name = '', input = '', consistency, maxStalenessMs } = operation;
  const admitted = await admitCall(service, caller, { name, given: givenIn(input) });
  const isQuery = admitted.method.kind === 'queries';
  const keyPath = keyPathOf(admitted);
  if (isQuery) {
    const answer = await runQuery(admitted, { consistency, maxStalenessMs } as ReadOptions);
    const hint = service.leaders.hintOf(service.access.keys.route(admitted.key).partitionId);
    return { result: answerText(answer, packValue), isQuery, keyPath, hint };
  }
  if ((consistency ?? maxStalenessMs) !== undefined)
    throw invalidArgument('options', `${name} is a command, and only a query has a consistency`);
  if (operation.idempotencyKey === undefined)
    throw invalidArgument('idempotencyKey', `${name} is a command, and needs "idempotencyKey"`);
  const commit = await runCommand(
    admitted,
    onceOptions(operation, state),
    operation.waitForMessages,
  );
  const hint = service.leaders.hintOf(commit.partitionId);
  return { result: verdictOf(commit.result, commit, packValue), isQuery, keyPath, hint };
}

function keyPathOf({ given, key }: Admitted): ServiceOutcome['keyPath'] {
  if (keyAt(given, []) === key) return [];
  if (!isObject(given) || ArrayBuffer.isView(given)) return undefined;
  const field = Object.keys(given).find((name) => keyAt(given, [name]) === key);
  return field === undefined ? undefined : [field];
}

function charsOf(result: (ServiceOutcome | CommandGroupOutcome)['result']): number {
  let chars = 0;
  for (const verdict of Array.isArray(result) ? (result as unknown[]) : [result])
    chars += (typeof verdict === 'string' ? verdict : JSON.stringify(verdict)).length;
  return chars;
}
