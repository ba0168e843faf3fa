// Finds the services that a module exports, for `kommander serve FILE`.

import { statSync } from 'node:fs';
import { resolve } from 'node:path';
import { pathToFileURL } from 'node:url';
import { isKommanderError, type KommanderError } from '../../base/errors.ts';
import { releaseVersion } from '../../base/release.ts';
import { errorCodeOf, stackOf } from '../../base/thrown.ts';
import { usageError } from '../../base/usage-error.ts';
import type { KommanderNode, MachineFactory, Observer } from '../../index.ts';
import { systemClock } from '../../time/system-clock.ts';
import type { Workflow } from '../../workflows/index.ts';
import type { ServeOptions } from '../options/serve.ts';
import { projectCopyOf } from '../project-copy.ts';
import { copyAdvice, isCopy } from './restored-copy.ts';

/**
 * How long a stopping server waits for running steps of workflows. The rest of the time that a stop
 * may take is left for the node to close in order.
 */
const stepsMsMax = 8_000;

interface Warning {
  /** The name of the event in the log. */
  readonly name: string;
  readonly advice: string;
}

/** The fields that the server reads from a result of `defineMachine`. */
export interface DefinedMachine extends MachineFactory {
  readonly definition: {
    readonly version?: number;
    readonly previous?: DefinedMachine;
    readonly _code?: { readonly id?: string; readonly alias?: number };
    readonly initial: (() => object) & { readonly _shape?: string };
  };
}

/**
 * Returns the module's export `machines`. Without that, it returns each exported result of
 * `defineMachine` under the name of its export, but leaves out those that are earlier versions of
 * another. If the module exports workflows, their service is added.
 *
 * @throws INVALID_OPTION
 */
export async function importMachines(file: string): Promise<Record<string, MachineFactory>> {
  const refusal = (problem: string, cause?: unknown): KommanderError =>
    usageError(`${file} ${problem}`, { option: 'machines', value: file }, cause);
  if (statSync(file, { throwIfNoEntry: false })?.isFile() !== true)
    throw refusal('is not a file: name the module that exports your services');
  const exported = (await import(pathToFileURL(resolve(file)).href).catch((error: unknown) => {
    // The stack of a missing module is that of Node.js, and tells nothing.
    const isModuleNotFound = errorCodeOf(error)?.includes('NOT_FOUND') === true;
    throw refusal(
      `cannot be imported: ${isModuleNotFound ? String(error) : stackOf(error)}`,
      error,
    );
  })) as Readonly<Record<string, unknown>>;
  // `openNode` checks that this export is valid.
  if ('machines' in exported)
    return withWorkflows(exported.machines as Record<string, MachineFactory>, exported);
  const defined = Object.entries(exported).filter((each): each is [string, DefinedMachine] =>
    isDefined(each[1]),
  );
  const earlier = new Set(defined.flatMap(([, machine]) => earlierVersionsOf(machine)));
  const named = defined.filter(([name, machine]) => name !== 'default' && !earlier.has(machine));
  const machines = await withWorkflows(Object.fromEntries(named), exported);
  if (Object.keys(machines).length > 0) return machines;
  throw refusal(
    'exports no service by name. Write `export const shop = defineMachine(…)`; its data is stored under that name',
  );
}

function workflowsIn(exported: object): Workflow[] {
  return Object.values(exported).filter(
    (each?: Workflow): each is Workflow => each?.kind === 'workflow',
  );
}

async function withWorkflows(
  machines: Record<string, MachineFactory>,
  exported: object,
): Promise<Record<string, MachineFactory>> {
  if (workflowsIn(exported).length === 0) return machines;
  const { workflowMachine } = await import('../../workflows/index.ts');
  const [name] = Object.entries(machines).find(([, each]) => isWorkflowService(each)) ?? [];
  // A bundled module brings the workflows' service of its own copy of the package, but the worker
  // needs that of this copy.
  return name === undefined
    ? { workflows: workflowMachine, ...machines }
    : { ...machines, [name]: workflowMachine };
}

function isWorkflowService(machine: unknown): boolean {
  return isDefined(machine) && Symbol.for('kommander.workflows') in machine.definition;
}

/**
 * The warnings about the options for a module and its workers. A start logs them, and `--check`
 * prints them.
 */
export function warningsOf({ machines, worker, workerThread, data }: ServeOptions): Warning[] {
  const warnings: Warning[] = [];
  // In `openNode`, the option `worker` means the node's thread, so a user may confuse the two.
  if (worker === true && workerThread === undefined && !isCopy(data)) {
    const advice =
      'For serve, "worker" only says whether the node works on workflows, which it does anyway. To run the node in a thread of its own, give --worker-thread, or "workerThread": true';
    warnings.push({ name: 'worker-is-no-thread', advice });
  }
  const copy = machines === undefined ? undefined : projectCopyOf(machines);
  if (copy !== undefined) {
    const advice = `The module imports Kommander ${copy.release} from ${copy.folder}, but this command, of ${releaseVersion}, could not hand over to that copy, and runs the node itself. Install this release whole in the project, and start its command: npx kommander serve`;
    warnings.push({ name: 'two-copies', advice });
  }
  return warnings;
}

/**
 * Starts a worker if the module, which `importMachines` has loaded, exports workflows.
 *
 * @returns what stops it
 */
export async function startWorkflowWorker(
  { machines: file, worker, data }: ServeOptions,
  node: KommanderNode,
  observer: Observer,
): Promise<(() => Promise<void>) | undefined> {
  if (file === undefined || worker === false || node.status({ limit: 0 }).readOnly)
    return undefined;
  const all = workflowsIn((await import(pathToFileURL(resolve(file)).href)) as object);
  if (all.length === 0) return undefined;
  if (worker === undefined && isCopy(data)) {
    observer({ level: 'warn', name: 'restored-copy', fields: { advice: copyAdvice } });
    return undefined;
  }
  const workflows = (await import('../../workflows/index.ts')).openWorkflows(node);
  workflows.work(all, {
    onError: (error, run) =>
      observer({ level: 'warn', name: 'workflow-error', fields: { ...run, error } }),
  });
  return async () => {
    // The limit is a timer, because `close({ timeoutMs })` would wait that long even without a
    // quorum.
    const timer = systemClock.setTimer(stepsMsMax, () => void workflows.close({ timeoutMs: 0 }));
    await workflows.close();
    timer.cancel();
  };
}

/** Says in the words of the server why a directory cannot be opened with services alone. */
export function explainKeyStoreData(error: unknown): never {
  if (!isKommanderError(error, 'INVALID_OPTION') || error.details.option !== 'stateMachine')
    throw error;
  const problem =
    '--data: the directory has data of the key-value store, or of a program with the option stateMachine; give the services a directory of their own';
  throw usageError(problem, { option: 'data' }, error);
}

export function isDefined(value: unknown): value is DefinedMachine {
  return typeof value === 'function' && 'definition' in value;
}

function earlierVersionsOf({ definition }: DefinedMachine): DefinedMachine[] {
  const versions: DefinedMachine[] = [];
  for (let each = definition.previous; each !== undefined; each = each.definition.previous)
    versions.push(each);
  return versions;
}
