/** The numbers of threads with which tests start their nodes. */
import { CHOSEN_SHAPE, type Shape, shapeOf, spreadSessions } from '../../../perf/shape.js';
import { CASES, randomFor } from '../seed.js';

export { CHOSEN_SHAPE, keysOfShape, nameOfShape, type Shape, shapeOf } from '../../../perf/shape.js';

/** The client ids of tests begin with all letters, and those of generated programs with the first four. */
const CUTS = ['b', 'd', 'm'];

/** Returns the shape of a host with so many cores, unless `SHOALMQ_CORES` names another. */
export function usualShape(cores: number): Shape {
  return CHOSEN_SHAPE ?? shapeOf(cores);
}

/** Draws the shape of a node for a generated test. Only the search draws sixteen cores, whose threads start slowly. */
export function drawShape(name: string): Shape {
  return usualShape(randomFor(`shape ${name}`).pick(CASES > 1 ? [2, 4, 8, 16] : [2, 4, 8]));
}

export function drawShapes(name: string, nodes = 3): Shape[] {
  return Array.from({ length: nodes }, (_, at) => drawShape(`${name} ${at}`));
}

/** Spreads the sessions of tests over the stores of the node that runs on `dataDir`, or of its cluster. */
export function spreadTestSessions(dataDir: string, stores: number): Promise<void> {
  return spreadSessions(dataDir, CUTS, stores);
}
