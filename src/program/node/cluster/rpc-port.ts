import type { ClusterContext, ClusterState } from '../../../admin/control/cluster.js';
import { isWildcard, readTls } from '../../../broker/config/cluster.js';
import type { Config } from '../../../broker/config/config.js';
import { RpcHost } from '../../../cluster/rpc/io/rpc-host.js';
import { parseAddress } from '../../../cluster/underlay/io/address.js';
import type { Env } from '../../../common/base/env.js';
import { packageVersion } from '../../../common/base/io/version.js';

/** Opens the RPC port, and returns it with the facilities that the parts of this node use in the cluster. */
export async function openRpcPort(
  { machine, driver }: ClusterState,
  config: Config,
  env: Env,
): Promise<{ readonly services: RpcHost; readonly context: ClusterContext }> {
  const { host, port } = config.rpc;
  const address = parseAddress(machine.self.address)!.host;
  const isElsewhere = config.cluster.advertise !== undefined || isWildcard(host);
  const overlayUsed = () => driver.act(() => undefined);
  const services = await RpcHost.open({
    self: machine.self.id,
    version: packageVersion(),
    env,
    host: host.replace(/^\[(.*)\]$/, '$1'),
    port,
    announcedHost: isElsewhere ? address : host,
    tls: await readTls(config, 'rpc'),
    overlay: machine,
    overlayUsed,
  });
  const context: ClusterContext = {
    self: machine.self,
    address,
    rpc: services.rpc,
    overlay: machine,
    overlayUsed,
    hosts: () => machine.hosts().map(({ record }) => record),
    lost: () => machine.lostHosts().map(({ record }) => record),
    isFirst() {
      const resolved = driver.seeds().filter(({ addresses }) => addresses.length > 0).length;
      return resolved >= config.cluster.seeds.length && machine.seedStates().length === 0;
    },
    own: server => services.own(server),
  };
  return { services, context };
}
