// The port of the node: for the page, the dashboard and the command line.

import { node } from '../../../lib/node.ts';

const { fetch } = node.http;

export { fetch as DELETE, fetch as GET, fetch as OPTIONS, fetch as POST, fetch as PUT };
