// Drives one run of a workflow whose code a test changes as it goes.

import {
  defineWorkflow,
  type Flow,
  type RunStatus,
  type Workflow,
} from '../../src/workflows/index.ts';
import { reached, type Stage } from './support.ts';

let count = 0;

/** A step that only logs its name, and its undo. */
type Work = (name: string) => Promise<unknown>;
export type Body = (flow: Flow, work: Work, input: never) => Promise<unknown>;

/** One run of a workflow, with short ways to drive it. */
export class Story {
  readonly name = `story-${++count}`;
  readonly log: string[] = [];
  readonly #stage: Stage;

  constructor(stage: Stage) {
    this.#stage = stage;
  }

  define(body: Body, removed: string[] = []): Workflow<unknown, unknown> {
    return defineWorkflow({ name: this.name, removed }, (flow, input: unknown) => {
      const work: Work = (name) =>
        flow.step(name, () => this.log.push(name), { undo: () => this.log.push(`undo ${name}`) });
      return body(flow, work, input as never);
    });
  }

  async begin(body: Body, removed?: string[]) {
    const worker = this.#stage.work(this.define(body, removed));
    await this.#stage.flows.start(this.name, undefined, { id: 'one' });
    await this.#stage.cluster.advance(100);
    return worker;
  }

  async signal(...names: string[]): Promise<void> {
    for (const name of names) await this.#stage.flows.signal(this.name, 'one', name, name);
    await this.#stage.cluster.advance(100);
  }

  reached(status: RunStatus) {
    return reached(this.#stage, [this.name, 'one'], status);
  }

  retry(force = false): Promise<boolean> {
    return this.#stage.flows.retry(this.name, 'one', { force });
  }

  async listedBy(workflow: Workflow): Promise<string> {
    const misfits = await this.#stage.flows.check([workflow]);
    return misfits.find((run) => run.workflow === this.name)?.error ?? '';
  }
}

export const refuse = (flow: Flow, name: string): Promise<never> =>
  flow.step(name, () => Promise.reject(new Error('no')), { attempts: 1 });
