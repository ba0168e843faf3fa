// Keeps one worker beside each node, and pauses it, cuts it off, kills it or deploys it again.

import { oneOf } from '../../../../src/testing/simulation/plan/options.ts';
import type { ModelProcess } from '../support/model.ts';
import type { Access } from './access.ts';
import { workflowsOf } from './functions.ts';
import { keyOf, orderWith, type Scene, tell } from './orders.ts';
import type { Service } from './service.ts';
import { leaseMs, WorkerProcess } from './worker-process.ts';

export interface Crew {
  readonly scene: Scene;
  readonly service: Service;
  readonly accessOf: (host: ModelProcess) => Access;
  /** The present worker of each node's process. */
  readonly workers: Map<ModelProcess, WorkerProcess>;
  /** The longest time between two faults of one worker. */
  readonly gapMs: number;
  workerCount: number;
}

/** Returns when the faults have ended, and leaves a worker with the newest code. */
export async function keepWorker(crew: Crew, host: ModelProcess): Promise<void> {
  const { scene } = crew;
  const { run } = scene;
  const { random } = host;
  let worker = startWorker(crew, host);
  while (!run.isOver) {
    await Promise.race([host.sleep(random.below(crew.gapMs)), host.over]);
    const faults = ['paused', 'suspended', 'cutOff', 'killed', 'killed', 'stopped'] as const;
    const fault = run.isOver ? 'stopped' : oneOf(random, faults);
    // A restore replaces all workers.
    worker = crew.workers.get(host) ?? worker;
    if (run.isOver && worker.version === scene.version) return;
    const ms = random.below(2.5 * leaseMs);
    for (const { order, name } of worker.attempts) {
      run.count(`${fault}InStep`);
      scene.troubled.push(order);
      tell(scene, order, `${worker.name} is ${fault} in ${name}`);
    }
    if (fault === 'paused' || fault === 'suspended') worker.pause(ms, fault === 'suspended');
    else if (fault === 'cutOff') worker.cutOff(ms);
    else {
      const old = worker;
      worker = startWorker(crew, host);
      const timeoutMs = oneOf(random, [10, 1_000]);
      if (fault === 'stopped') await old.unlessKilled((flows) => flows.close({ timeoutMs }));
      old.kill();
    }
  }
  worker = crew.workers.get(host) ?? worker;
  if (worker.version === scene.version) return;
  worker.kill();
  startWorker(crew, host);
}

/** After a restore: no worker outlasts it, and no run knows all that it has done. */
export function restartAll(crew: Crew): void {
  for (const order of crew.scene.orders) {
    order.isRestored = true;
    tell(crew.scene, order, 'RESTORE');
  }
  for (const [host, worker] of [...crew.workers]) {
    if (worker.isDead) continue;
    worker.kill();
    startWorker(crew, host);
  }
}

function startWorker(crew: Crew, host: ModelProcess): WorkerProcess {
  const { scene, service } = crew;
  const { version } = scene;
  const name = `${host.node.nodeId}${++crew.workerCount}v${version}`;
  const access = crew.accessOf(host);
  const call: Access['call'] = (command, ...given) => {
    const { run, token } = (given[0] ?? {}) as { run?: string; token?: number };
    if (command === 'save') scene.writers.set(`${run} ${token}`, version);
    return access.call(command, ...given);
  };
  const worker = new WorkerProcess(host, { ...access, call }, { name, version });
  scene.workerVersion = version;
  crew.workers.set(host, worker);
  worker.flows.work(workflowsOf(scene, service, worker), {
    leaseMs,
    concurrency: oneOf(host.random, [8, 100, 100]),
    onError(error, subject) {
      if (subject === undefined || worker.isDead) return;
      worker.reported.add(keyOf(subject));
      const order = orderWith(scene, subject);
      if (order !== undefined) tell(scene, order, `onError of ${name}: ${String(error)}`);
    },
  });
  return worker;
}
