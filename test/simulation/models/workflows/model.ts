// What the two models of workflows have in common: all but the way to the service.

import type { StateMachine } from '../../../../src/ports/state-machine.ts';
import { oneOf } from '../../../../src/testing/simulation/plan/options.ts';
import type { ModelParts, ModelRun } from '../support/model.ts';
import { serviceParts } from '../support/service-model.ts';
import type { Counter } from './counters.ts';
import { finish } from './ending.ts';
import { operate } from './operators.ts';
import type { Scene } from './orders.ts';
import { drawFeatures } from './programs.ts';
import { type Service, serviceOf } from './service.ts';
import { type Crew, keepWorker, restartAll } from './workers.ts';

/** @param operationCount what a client does at once, each time that it acts */
export function workflowParts(
  run: ModelRun<Counter>,
  operationCount: number,
  reach: (service: Service, onRestore: () => void) => Crew['accessOf'],
): ModelParts<StateMachine> {
  const features = drawFeatures(run.random);
  const scene: Scene = {
    run,
    features,
    orders: [],
    troubled: [],
    waiting: [],
    version: 0,
    workerVersion: 0,
    writers: new Map(),
    signalCount: 0,
    isReleased: false,
  };
  const service = serviceOf(scene);
  const crew: Crew = {
    scene,
    service,
    accessOf: reach(service, () => restartAll(crew)),
    workers: new Map(),
    gapMs: oneOf(run.random, [700, 2_000, 6_000]),
    workerCount: 0,
  };
  return {
    ...serviceParts(() => service),
    async client(client) {
      await Promise.all(Array.from({ length: operationCount }, () => operate(crew, client)));
    },
    actor: (process) => keepWorker(crew, process),
    finish: (processes) => finish(crew, processes),
  };
}
