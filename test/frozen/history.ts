// The history of one service, without a cluster: what a node says to each image and to each request
// of `kommander migrate`.

import assert from 'node:assert/strict';
import { nextBuilds } from '../../src/cluster/builds.ts';
import type { BuildFacts, BuildHistory, MigrationRequest } from '../../src/ports/builds.ts';
import type { AnyDefinition } from '../../src/services/definition.ts';
import { versionsOf } from '../../src/services/service/versions.ts';
import type { AnyService } from '../support/builds.ts';

export class History {
  recorded: BuildHistory | undefined;
  readonly #store = new Map<string, string>();
  #running: AnyService | undefined;

  /** @returns why the image is refused; otherwise the cluster runs it */
  deploy(image: AnyService, unused?: string): string | undefined {
    const facts = this.#factsOf(image, { unused });
    if (facts.problem !== undefined) return facts.problem;
    this.#running = image;
    this.#record(facts);
    return undefined;
  }

  /** @returns why the request is refused; otherwise its files have run */
  migrate(request: MigrationRequest): string | undefined {
    const facts = this.#factsOf(this.#running ?? assert.fail(), { request });
    this.#record(facts);
    return facts.requestRefusal;
  }

  #factsOf(
    image: AnyService,
    { unused, request }: { unused?: string | undefined; request?: MigrationRequest },
  ): BuildFacts {
    const declared = versionsOf(image.definition as object as AnyDefinition).builds;
    const onNode =
      declared?.on({ runsSource: false, store: this.#store, unused }).builds ?? assert.fail();
    onNode.hear({ space: 0, history: this.recorded, request });
    return onNode.facts();
  }

  #record({ adoption, proposal = adoption }: BuildFacts): void {
    if (proposal === undefined) return;
    const before = this.recorded && { numberedCount: 0, histories: [this.recorded] };
    const after = nextBuilds(before, { kind: 'numberBuild', space: 0, proposal });
    this.recorded = typeof after === 'object' ? after.histories[0] : assert.fail(after);
  }
}
