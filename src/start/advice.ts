// Findings name commands of the command line, most of which reach a node only through its HTTP
// port. A node without one says so.

import type { Finding } from '../node/shared/api/diagnosis.ts';
import type { KommanderNode } from '../node/shared/api/node.ts';

/** All commands but those that work on files. */
const remoteCommand = /`kommander (?!wal |recover |restore |replay |doctor|serve |certs )/;

const advice =
  "The command line reaches only nodes that have the option http, such as http: { listen: '127.0.0.1:7101' }.";

/** Changes the node's `explain`. A server may give the node a port later. */
export function withAdviceOnPort(node: KommanderNode): KommanderNode {
  const explain = node.explain.bind(node);
  node.explain = async (options) => {
    const explanation = await explain(options);
    if (node.http !== undefined) return explanation;
    return { ...explanation, findings: explanation.findings.map(advised) };
  };
  return node;
}

function advised(finding: Finding): Finding {
  const { nextStep } = finding;
  return remoteCommand.test(nextStep) ? { ...finding, nextStep: `${nextStep} ${advice}` } : finding;
}
