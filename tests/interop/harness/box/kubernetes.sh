#!/usr/bin/env bash
# Starts Kubernetes: one node, DNS, and empty volumes of the default class. Runs only in a box,
# because the kubelet asks for no login.
#
#   kubernetes.sh NODE_ADDRESS IMAGE_ARCHIVE
set -eu
# shellcheck source=/dev/null
. "$(dirname "$0")/functions.sh"

state=$BOX/kube gateway=10.77.0.1 node=$1 image=$2
mkdir -p "$state"/{cni,pause}
cd "$state"

ip link add cni0 type bridge
ip link add node0 type veth peer name node1
ip address add $gateway/24 dev cni0
ip address add "$node/24" dev node0
for link in cni0 node0 node1; do ip link set $link up; done

cat >cni/10.conflist <<END
{"cniVersion": "1.0.0", "name": "pods", "plugins": [{"type": "bridge", "bridge": "cni0",
 "isDefaultGateway": true, "hairpinMode": true,
 "ipam": {"type": "host-local", "subnet": "10.77.0.0/24", "dataDir": "$state/ipam"}}]}
END
cat >containerd.toml <<END
version = 2
root = "$state/containerd"
state = "/run/kube-containerd"
grpc.address = "/run/kube-containerd.sock"
[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "localhost/pause:1"
restrict_oom_score_adj = true
disable_apparmor = true
disable_hugetlb_controller = true
cni = {bin_dir = "$TOOLS/usr/lib/cni", conf_dir = "$state/cni"}
END
cat >kubelet.yaml <<END
apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
containerRuntimeEndpoint: unix:///run/kube-containerd.sock
cgroupDriver: cgroupfs
failCgroupV1: false
authentication: {anonymous: {enabled: true}, webhook: {enabled: false}}
authorization: {mode: AlwaysAllow}
clusterDNS: [$gateway]
clusterDomain: cluster.local
resolvConf: ""
makeIPTablesUtilChains: false
imageGCHighThresholdPercent: 100
evictionHard: {memory.available: 1Mi}
oomScoreAdj: 0
syncFrequency: 10s
volumePluginDir: $state/plugins
END
# Answers are kept for 30 seconds, as in a cluster made by kubeadm.
cat >Corefile <<END
cluster.local:53 {
  bind $gateway
  kubernetes cluster.local {
    kubeconfig $KUBECONFIG box
    ttl 30
  }
  cache 30
}
.:53 {
  bind $gateway
  template ANY ANY {
    rcode NXDOMAIN
  }
}
END

openssl genrsa -out accounts.key 2048 2>/dev/null
token=$(openssl rand -hex 16)
echo "$token,admin,admin,system:masters" >tokens.csv
{
  kubectl config set-cluster box --server https://127.0.0.1:6443 --insecure-skip-tls-verify
  kubectl config set-credentials admin --token "$token"
  kubectl config set-context box --cluster box --user admin
  kubectl config use-context box
} >/dev/null

daemon containerd --config containerd.toml
daemon etcd --data-dir etcd --unsafe-no-fsync
daemon kube-apiserver --etcd-servers http://127.0.0.1:2379 --cert-dir certs \
  --token-auth-file tokens.csv --service-account-issuer https://kubernetes \
  --service-account-{key,signing-key}-file=accounts.key --advertise-address "$node" \
  --service-cluster-ip-range 10.78.0.0/24 --kubelet-preferred-address-types InternalIP \
  --disable-admission-plugins ServiceAccount

# Every pod needs a sandbox image, whose program only waits.
cc -static -x c -o pause/pause - <<END
#include <signal.h>
#include <unistd.h>
static void end(int number) { _exit(0); }
int main(void) { signal(SIGTERM, end); for (;;) pause(); }
END
printf 'FROM scratch\nCOPY pause /\nCMD ["/pause"]\n' >pause/Containerfile
builder() { buildah --root "$state/buildah" --runroot /run/buildah --storage-driver vfs "$@"; }
builder build --quiet --isolation chroot --tag pause pause >/dev/null
builder push --quiet pause docker-archive:pause.tar:localhost/pause:1
await 240 test -S /run/kube-containerd.sock
for archive in pause.tar "$image"; do
  ctr --address /run/kube-containerd.sock --namespace k8s.io images import "$archive" >/dev/null
done

await 240 kubectl get --raw /readyz
daemon kube-controller-manager --kubeconfig config --leader-elect=false --secure-port 0 \
  --flex-volume-plugin-dir plugins
daemon kube-scheduler --kubeconfig config --leader-elect=false --secure-port 0
daemon kubelet --kubeconfig config --config kubelet.yaml --root-dir "$state/kubelet" \
  --cert-dir kubelet-certs --node-ip "$node" --hostname-override node
daemon coredns -conf Corefile
printf '%s\n' "nameserver $gateway" 'search default.svc.cluster.local svc.cluster.local' \
  'options ndots:5' >"$BOX/resolv.conf"

{
  cat <<END
apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata: {name: local, annotations: {storageclass.kubernetes.io/is-default-class: "true"}}
provisioner: kubernetes.io/no-provisioner
END
  # A released volume is not used again.
  for n in {1..24}; do
    # As on a new ext4 disk.
    install -d -m 700 "$BOX/volumes/pv$n/lost+found"
    cat <<END
---
apiVersion: v1
kind: PersistentVolume
metadata: {name: pv$n}
spec:
  capacity: {storage: 1Ti}
  accessModes: [ReadWriteOnce]
  storageClassName: local
  local: {path: $BOX/volumes/pv$n}
  nodeAffinity:
    required:
      nodeSelectorTerms:
      - matchExpressions: [{key: kubernetes.io/hostname, operator: In, values: [node]}]
END
  done
} | kubectl apply -f - >/dev/null
await 240 kubectl wait --for condition=Ready node/node --timeout 5s
await 240 getent hosts kubernetes.default.svc.cluster.local
