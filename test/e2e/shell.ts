/**
 * Commands as people paste them, in one shell, in a network namespace of their own, so that default ports are free. This build is
 * what `npx shoalmq` starts, and a password is not typed.
 */
import { execFile } from 'node:child_process';
import { resolve } from 'node:path';
import { HUNG_MS } from '../hung.js';

/** Before the test itself is given up, so that nothing of it is left. */
const PASTE_MS = HUNG_MS - 5_000;
const CLI = resolve('dist/cli.js');

/** Installing and building was done; whatever is started ends with the shell. */
const PRELUDE = `
ip link set lo up
npm() { [ "$1" = start ] && exec node ${CLI} start || true; }
npx() { shift; if [ "$1" = passwd ]; then echo wonderland | command node ${CLI} "$@" --stdin; else command node ${CLI} "$@"; fi; }
sleep() { command sleep "$(awk "BEGIN { print 4 * $1 }")"; } # the machine may be busy with other suites
trap 'kill $(jobs -p) 2>/dev/null; wait' EXIT
up() { for i in $(seq 300); do curl -sf localhost:9464/readyz >/dev/null && return; command sleep 0.2; done; echo "not ready"; exit 1; }
`;

/** `machine NAME IP` adds one to a network, where the others find it by its name; `on NAME COMMAND` runs something there. */
export const MACHINES = `
export -f npx sleep up
declare -A machines
ip link add br0 type bridge; ip link set br0 up
echo '127.0.0.1 localhost' >hosts; mount --bind hosts /etc/hosts
machine() {
  unshare --net --uts bash -c "hostname $1; exec sleep infinity" & machines[$1]=$!
  until [ "$(readlink /proc/$!/ns/net)" != "$(readlink /proc/$$/ns/net)" ]; do command sleep 0.05; done
  ip link add "to-$1" type veth peer name eth0 netns $!; ip link set "to-$1" master br0 up
  echo "$2 $1" >>hosts
  on $1 "ip link set lo up; ip addr add $2/24 dev eth0; ip link set eth0 up"
}
on() { nsenter --target \${machines[$1]} --net --uts bash -c "$2"; }
`;

/** What it prints, on both outputs; throws when it fails. */
export function paste(script: string, directory: string): Promise<string> {
  return new Promise((done, fail) => {
    const args = ['-n', '--pid', '--fork', '--kill-child', '--mount-proc', 'bash', '-c', PRELUDE + script];
    // It waits for its child, whatever other signal comes; the child ends with it.
    const options = { cwd: directory, timeout: PASTE_MS, killSignal: 'SIGKILL' } as const;
    execFile('unshare', args, options, (error, stdout, stderr) => {
      const output = `${stdout}${stderr}`;
      if (error === null) done(output);
      else fail(new Error(`${error.message.slice(0, 200)}\n${output}`));
    });
  });
}
