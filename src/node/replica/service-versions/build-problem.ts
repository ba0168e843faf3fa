// Why a node cannot serve a service that runs from builds (bundles of its code). Its readiness, its
// log and `explain()` all say the same.

import type { OfferedBuild } from '../../../ports/builds.ts';

/** A sentence without its subject, which is the node. Undefined if nothing is wrong. */
export function buildProblemOf(offer: OfferedBuild | undefined): string | undefined {
  const { problem, lackedBuild, lastBuild } = offer ?? {};
  if (problem !== undefined || lackedBuild === undefined || lackedBuild !== lastBuild)
    return problem;
  return `lacks build ${lackedBuild}, which the cluster runs; add that to its image with \`kommander freeze FILE --keep ${lackedBuild}\`, or start it once with the image of that build`;
}
