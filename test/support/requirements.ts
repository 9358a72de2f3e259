/**
 * Skips suites that need more than Node.js, and says why. With `SHOALMQ_NO_SKIPS=1`, which CI sets, such a suite fails
 * instead.
 *
 *     describe.skipIf(lacksProgram('mosquitto_pub', 'mosquitto_sub'))('real clients', () => { ... });
 *
 * | suites | need |
 * | --- | --- |
 * | real clients, examples of the manual | `mosquitto`, `mosquitto_pub` and `mosquitto_sub` |
 * | bridges to PostgreSQL, InfluxDB and Kafka | PostgreSQL's server; `influxd` 1.x; Java and `mvn`, which fetches Kafka once |
 * | programs of the manual, the load balancer, the proxy | `haproxy` and `nginx`; the tests install `paho-mqtt` from PyPI |
 * | real clients beside mosquitto | also `paho.mqtt.c-examples` and `libnginx-mod-stream` |
 * | load generator, slow disks, power cuts | a C compiler, `make`, `openssl` and OpenSSL's headers (`libssl-dev`) |
 * | devices with small TLS buffers | a C compiler, `libmbedtls-dev` and `libbearssl-dev` |
 * | a program written for EMQX, a generated client | Python 3.11 with `venv`; the tests install `emqx-client-monitor` and `openapi-python-client` from PyPI |
 * | other programs at each port | `curl`; `java` and `javac` 25 |
 * | commands at a terminal | `script` and `bash` |
 * | full disk, PID 1 | root on Linux |
 * | full btrfs | root on Linux, and `btrfs-progs` |
 * | generated FlatBuffers code | `flatc` |
 * | network namespaces | root on Linux with the right to raise priorities, `ip` and `iptables` |
 * | the state of threads and processes; leaked child processes and descriptors | `/proc` |
 * | the check of committed files | a clone |
 * | old releases | the clone's whole history |
 * | dashboard | `chromium`. With `SHOALMQ_SCREENSHOTS=FOLDER` the test saves a picture of each page |
 * | the files of the archive | `duckdb`, and `pandas-python`, which runs Python with pandas and PyArrow |
 * | alert rules and Grafana board | `promtool` |
 * | Helm chart | `micromamba`, which installs Helm and a Kubernetes API server once |
 */
import { accessSync, constants, existsSync } from 'node:fs';
import { delimiter, join } from 'node:path';

export const SKIP_NOTICE = 'Tests are skipped';

/** Only Linux has /proc, which lists the threads, the files and the children of a process. */
export const HAS_PROC = existsSync('/proc/self/task');

/** Windows has no permission bits and no signals: a process that is sent one ends at once. */
export const IS_POSIX = process.platform !== 'win32';

/** Debian installs servers where only root's PATH looks. */
const FOLDERS = [...(process.env.PATH ?? '').split(delimiter), '/usr/sbin', '/sbin'];

/** Returns the path of an installed program. */
export function findProgram(name: string): string | undefined {
  return FOLDERS.map(folder => join(folder, name)).find(path => {
    try {
      accessSync(path, constants.X_OK);
      return true;
    } catch {
      return false;
    }
  });
}

/** Returns whether to skip a suite. `reason` says what this machine lacks, and is undefined if it lacks nothing. */
export function lacks(reason: string | undefined): boolean {
  if (reason === undefined) return false;
  if (process.env.SHOALMQ_NO_SKIPS === '1') throw new Error(`SHOALMQ_NO_SKIPS forbids this skip: ${reason}`);
  console.warn(`${SKIP_NOTICE}: ${reason}`);
  return true;
}

export function lacksProc(): boolean {
  return lacks(HAS_PROC ? undefined : 'they need /proc');
}

export function lacksProgram(...names: readonly string[]): boolean {
  const missing = names.filter(name => findProgram(name) === undefined);
  return lacks(missing.length === 0 ? undefined : `install ${missing.join(', ')} to run them`);
}
