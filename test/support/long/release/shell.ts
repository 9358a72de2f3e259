/**
 * Runs commands as a user would paste them into one shell. The shell has its own network namespace, so the default ports are
 * free. `npx shoalmq` starts this build, and `passwd` is given the password "wonderland".
 */
import { execFile } from 'node:child_process';
import { resolve } from 'node:path';
import { lacksNamespaces } from '../../cluster/netns/required.js';
import { DEADLINE_MS } from '../../e2e/deadline.js';
import { lacksProgram } from '../../requirements.js';

/** A shell is killed before its test times out, so that the failure shows its output and no process is left. */
const PASTE_MS = 2 * DEADLINE_MS;
const CLI = resolve('dist/cli.js');

/** Skips the installation and the build. `up` waits until the broker on the default ports is ready. */
const PRELUDE = `
ip link set lo up
npm() { [ "$1" = start ] && exec node ${CLI} start || true; }
npx() { shift; if [ "$1" = passwd ]; then echo wonderland | command node ${CLI} "$@" --stdin; else command node ${CLI} "$@"; fi; }
up() { until curl -sf localhost:9464/readyz >/dev/null; do sleep 0.2; done; }
`;

/** Returns whether to skip a suite that calls `paste`. */
export async function lacksShell(): Promise<boolean> {
  return (
    lacksProgram('bash', 'curl', 'unshare', 'nsenter', 'pkill', 'mosquitto_pub', 'mosquitto_sub') ||
    (await lacksNamespaces())
  );
}

/** `machine NAME IP` adds a machine to a network, where others reach it by name. `on NAME COMMAND` runs a command on it. */
export const MACHINES = `
export -f npx up
declare -A machines
ip link add br0 type bridge; ip link set br0 up
echo '127.0.0.1 localhost' >hosts; mount --bind hosts /etc/hosts
machine() {
  unshare --net --uts bash -c "hostname $1; exec sleep infinity" & machines[$1]=$!
  until [ "$(readlink /proc/$!/ns/net)" != "$(readlink /proc/$$/ns/net)" ]; do sleep 0.05; done
  ip link add "to-$1" type veth peer name eth0 netns $!; ip link set "to-$1" master br0 up
  echo "$2 $1" >>hosts
  on $1 "ip link set lo up; ip addr add $2/24 dev eth0; ip link set eth0 up"
}
on() { nsenter --target \${machines[$1]} --net --uts bash -c "$2"; }
`;

/** Runs a script and returns its standard output and error. Throws if it fails. All its processes end with it. */
export function paste(script: string, directory: string): Promise<string> {
  return new Promise((done, fail) => {
    const args = ['-n', '--pid', '--fork', '--kill-child', '--mount-proc', 'bash', '-c', PRELUDE + script];
    // unshare ignores other signals while it waits for its child.
    const options = { cwd: directory, timeout: PASTE_MS, killSignal: 'SIGKILL' } as const;
    execFile('unshare', args, options, (error, stdout, stderr) => {
      const output = `${stdout}${stderr}`;
      if (error === null) done(output);
      else fail(new Error(`${error.message.slice(0, 200)}\n${output}`));
    });
  });
}
