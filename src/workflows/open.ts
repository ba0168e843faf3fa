// `openWorkflows`: implements the API by which an application starts, signals and inspects runs,
// and starts workers.

import { randomUUID } from 'node:crypto';
import * as v from 'valibot';
import { withHostSources } from '../base/sources.ts';
import type { Client } from '../client/with-recipes.ts';
import { isKommanderError, KommanderError, type KommanderNode } from '../index.ts';
import type { Workflows } from './api.ts';
import { check } from './check.ts';
import { byName, type Workflow } from './definition.ts';
import { type Calls, Link } from './link.ts';
import { aFlag, checkOptions, msOf, type Rule, whole } from './options.ts';
import { Results } from './results.ts';
import type { Start } from './service/inputs.ts';
import type { Started } from './service/run-commands.ts';
import { shrunkObstacle } from './service/shrinking.ts';
import { keyOf, nameOf, type RunName } from './service/state.ts';
import { invalid, storableCopy } from './service/values.ts';
import { RunWorker } from './worker/worker.ts';

const startRules: Record<string, Rule> = { id: [v.string(), 'a string'] };
const waitRules: Record<string, Rule> = {
  timeoutMs: whole(1, Number.MAX_SAFE_INTEGER),
  signal: [v.looseObject({ aborted: v.boolean() }), 'an AbortSignal'],
};
const runRules = { ...startRules, ...waitRules };

/**
 * Starts, watches and runs workflows. The nodes need `workflowMachine` in their `machines`.
 *
 * @throws INVALID_ARGUMENT, INVALID_OPTION
 */
export function openWorkflows(source: KommanderNode | Client): Workflows {
  const link = new Link(source, () => void close({ timeoutMs: 0 }));
  const { service } = link;
  const results = new Results(link);
  const workers = new Set<RunWorker>();
  let isClosed = false;

  function runNameOf(workflow: Workflow | string, id: string): RunName {
    if (isClosed) throw closedError();
    const name = typeof workflow === 'string' ? workflow : workflow?.name;
    if (typeof name === 'string' && typeof id === 'string') return { workflow: name, id };
    throw invalid('give a workflow or its name, and then the id of a run');
  }

  /**
   * The input of the command `start`. No later request can repeat an id that is generated here, so
   * the service need not remember that id after the run.
   */
  function startInputOf(workflow: Workflow | string, id: string | undefined): Start {
    const runName = runNameOf(workflow, id ?? withHostSources(randomUUID));
    if (id === undefined) return { ...runName, idLifetimeMs: 0 };
    const lifetime = typeof workflow === 'string' ? undefined : workflow.idLifetime;
    return lifetime === undefined ? runName : { ...runName, idLifetimeMs: msOf(lifetime) };
  }

  async function start(name: Start, given: unknown): Promise<Started> {
    const { value: input } = storableCopy('the input', given);
    const worker = [...workers].find((each) => each.hasSlotFor(name.workflow));
    return await withRefusalExplained(
      name,
      worker?.start(name, input) ?? service.start({ ...name, input }),
    );
  }

  async function close(stopOptions?: { readonly timeoutMs?: number }): Promise<void> {
    await Promise.all(Array.from(workers, (worker) => worker.stop(stopOptions)));
    isClosed = true;
    results.fail(closedError());
    link.close();
  }

  const workflows: Workflows = {
    work(all, given = {}) {
      if (isClosed) throw closedError();
      const worker: RunWorker = new RunWorker(link, byName(all), given, () =>
        workers.delete(worker),
      );
      workers.add(worker);
      return { stop: (stopOptions) => worker.stop(stopOptions) };
    },
    async start(workflow, ...[input, given = {}]) {
      checkOptions('start', given, startRules);
      const name = startInputOf(workflow, given.id);
      await start(name, input);
      return name.id;
    },
    async run(workflow, ...[input, given = {}]) {
      checkOptions('run', given, runRules);
      const name = startInputOf(workflow, given.id);
      return (await results.wait(keyOf(name), given, () => start(name, input))) as never;
    },
    async result(workflow, id, given = {}) {
      checkOptions('result', given, waitRules);
      const name = runNameOf(workflow, id);
      return (await results.wait(keyOf(name), given, () => service.progress(name))) as never;
    },
    async signal(workflow, id, signalName, given, options = {}) {
      checkOptions('signal', options, { idempotencyKey: [v.string(), 'a string'] });
      const { idempotencyKey } = options;
      const { value: data } = storableCopy('the data of the signal', given);
      const signal = { ...runNameOf(workflow, id), name: signalName, data };
      await withRefusalExplained(
        signal,
        idempotencyKey === undefined
          ? service.signal(signal)
          : service.signalOnce({ ...signal, idempotencyKey }),
      );
    },
    async cancel(workflow, id, given = {}) {
      checkOptions('cancel', given, { force: aFlag });
      return await withRefusalExplained(
        { id },
        service.cancel({ ...runNameOf(workflow, id), force: given.force }),
      );
    },
    async retry(workflow, id, given = {}) {
      checkOptions('retry', given, { force: aFlag });
      return await withRefusalExplained(
        { id },
        retry(service, runNameOf(workflow, id), given.force),
      );
    },
    remove: async (workflow, id) =>
      withRefusalExplained({ id }, service.remove(runNameOf(workflow, id))),
    inspect: async (workflow, id) => service.inspect(runNameOf(workflow, id)),
    list: (listing) => service.list(listing),
    counts: () => service.counts(),
    check: (all) => check(link, all),
    close,
    [Symbol.asyncDispose]: () => close(),
  };
  return workflows;
}

async function retry(service: Calls, name: RunName, force: boolean | undefined): Promise<boolean> {
  try {
    return await service.retry({ ...name, force });
  } catch (error) {
    const isUnsafe =
      isKommanderError(error, 'COMMAND_REFUSED') && error.details.refusal === 'RETRY_UNSAFE';
    // A caller whose token may not read runs gets the refusal, and not the error of that read.
    if (!isUnsafe || !(await hasCompletedParents(service, name).catch(() => false))) throw error;
    return await service.retry({ ...name, hasParentCompleted: true });
  }
}

/** How many runs above a child are looked at. A child that lies deeper needs `force`. */
const parentsMax = 100;

/**
 * Whether a run is a child, and every run above it has completed. None of them can then undo
 * anything, or ask for the child again. They are in other shards (hash buckets of runs), so the
 * service cannot tell.
 */
async function hasCompletedParents(service: Calls, name: RunName): Promise<boolean> {
  let { parent } = (await service.progress(name)) ?? {};
  for (let count = 0; parent !== undefined && count < parentsMax; count++) {
    const ancestor = await service.progress(nameOf(parent));
    if (ancestor?.ending?.status !== 'completed') return false;
    if (ancestor.parent === undefined) return true;
    parent = ancestor.parent;
  }
  return false;
}

const explanations: Readonly<Record<string, string>> = {
  OTHER_INPUT: 'was started with another input; give the new run another id',
  NO_SUCH_RUN: 'was never started, or is no longer kept',
  RUN_ENDED: 'has ended, and takes no signal',
  TOO_MANY_UNSETTLED:
    'was not started, because unsettled runs fill their room in memory. `kommander runs list --unsettled` lists them: undo by hand what remains and remove them, or give the nodes more memory',
  TOO_MANY_SIGNALS: 'has too many signals that it has not waited for',
};

async function withRefusalExplained<Result>(
  { id }: { id: string },
  call: Promise<Result>,
): Promise<Result> {
  try {
    return await call;
  } catch (error) {
    if (!isKommanderError(error, 'COMMAND_REFUSED')) throw error;
    const { code, details, cause } = error;
    const advice =
      cause === shrunkObstacle
        ? ''
        : '. If you are sure that this does no harm, retry it with force';
    const explanation =
      details.refusal === 'RETRY_UNSAFE'
        ? `is not retried, because ${String(cause)}${advice}`
        : explanations[details.refusal];
    throw new KommanderError(`the run "${id}" ${explanation}`, { code, details });
  }
}

function closedError(): KommanderError {
  return new KommanderError('the workflows, or their node or client, are closed', {
    code: 'NODE_CLOSED',
    mayHaveCommitted: false,
  });
}
