import { assertNodeVersion, blamePermissionModel } from '../node/process/runtime.js';
import { report } from './report.js';

/**
 * Component `cli` is the `shoalmq` command. Importing this file runs it.
 *
 * | files | contents |
 * | --- | --- |
 * | command-line.ts | assembles all commands |
 * | commands/ | the commands, one file per subject |
 * | tables/ | formats reports for people; `--json` prints the node's response instead |
 * | state/ | the backup file, and the transfer of stored state out of and into a cluster |
 * | setup/ | the file of `export` and `apply`, and its differences from a cluster |
 * | node-requests.ts | finds the node's administration port, and asks for confirmation |
 * | announcement.ts | the lines that `start` prints when the node is ready |
 * | help-groups.ts | the tasks under which `--help` lists the commands |
 * | suggestions.ts | "did you mean" hints for wrong arguments |
 * | prompt.ts, report.ts, signals.ts, arguments.ts | password input, error output, shutdown signals, argument parsers |
 *
 * A command's result goes to standard output. The log and everything else go to standard error. The exit code is 0 for
 * success, 1 for a refusal or failure (one line gives the reason and the remedy), 2 if `apply --check` finds differences, 130 or 143 after a second SIGINT or
 * SIGTERM, and 137 if the node did not stop in time.
 *
 * Invariants
 * - The names, options and exit codes of commands are stable, because scripts use them.
 * - A command that queries a node uses only its administration port, as any holder of the token could. It opens no
 *   database except that of a stopped node for an import, and needs the node's machine only to read the token.
 * - Only `start` loads the broker itself, so every other command starts quickly.
 * - Only `start` writes to a running node's data directory. `import` fills a new one, and `passwd` writes the given
 *   file.
 * - A command ends quietly when the reader of its output closes the pipe (`| head`).
 */

process.stdout.on('error', (error: NodeJS.ErrnoException) => {
  // The reader of a pipe has seen enough ("shoalmq config-keys | head").
  if (error.code === 'EPIPE') process.exit(0);
  throw error;
});

try {
  assertNodeVersion();
  // An old Node.js would fail at a static import, before the check.
  const { commandLine } = await import('./command-line.js');
  await commandLine().parseAsync();
} catch (error) {
  report(blamePermissionModel(error));
  process.exit(1);
}
