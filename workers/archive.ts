import { type ArchiveTask, ArchiveTasks } from '../src/integrations/archive/io/tasks.js';

const tasks = new ArchiveTasks();

/** The Piscina task of the archive thread, which keeps its state between tasks. */
export default ({ name, input }: ArchiveTask): unknown => tasks[name](input as never);
