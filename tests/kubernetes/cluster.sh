#!/usr/bin/env bash
# A Kubernetes cluster with real kubelets, containerd, runc, kube-proxy and CoreDNS, made from packages. Run it as root.
#
#   cluster.sh install                          `make install-kubelets` runs this; needs Debian 12
#   cluster.sh check                            says why this host cannot run the cluster, and then exits with code 1
#   cluster.sh image TAG CONTAINERFILE WHEEL    builds the image quorate:TAG, unless it is up to date
#   cluster.sh up                               starts host1 to host3, which have all images
#   cluster.sh run COMMAND                      runs a program, such as kubectl or helm, in the cluster's network
#   cluster.sh off HOST, cluster.sh on HOST     cuts a host's power, or boots it again
#   cluster.sh down
#
# The cluster's data and logs are in the folder $CLUSTER, by default .venv/kubelets/cluster. `down` deletes it.
#
# The fixture `kubelets` deletes its cluster afterwards. To examine one, start it yourself, once a test has built the
# images:
#
#   export CLUSTER=/var/tmp/quorate-cluster
#   tests/kubernetes/cluster.sh up
#   make test ARGS="tests/kubernetes/test_on_kubelets.py -k dead_host"
#   tests/kubernetes/cluster.sh run kubectl get events --all-namespaces
#   tests/kubernetes/cluster.sh down
#
# All servers run in their own user, network, mount, PID and cgroup namespaces and root directory, with no route out.
# That prevents accidents. It is no defence against hostile code: root inside owns root's files.
#
# Traps:
# - Only cgroup v1 is supported. From 1.35 on, the kubelet refuses that by default.
# - The kubelet tolerates a read-only /proc/sys only with KubeletInUserNamespace *and* in a user namespace. User ids
#   end at 65535, and the kubelet cannot raise its limit of open files or report OOM events from the kernel's log.
# - No network policy is enforced. The 99 volumes are folders that all hosts share, have no size, and are used once.
# - Each host claims all of the machine's CPUs. On two cores, five pods with the chart's requests need two hosts.
# - Like the official one, the base image has no .pyc files for the standard library. rocksdict needs libstdc++6.
# - A pod that is stuck in Terminating ignores a later `delete --now`, and its process outlives `--force`. Use `down`.
# - DNS records are cached for 30 s, as usual. Kubernetes notices a dead host or a changed Secret sooner than usual.
set -euo pipefail
self=$(realpath "$0")
checkout=${self%/tests/kubernetes/*}
venv=${CLUSTER_VENV:-$checkout/.venv}
programs=$venv/kubernetes
cache=$venv/kubelets
state=${CLUSTER:-$cache/cluster}
root=$cache/root
lock=$checkout/requirements/image.lock
gateway=10.244.0.1
hosts=3

fail() { echo "$1" >&2; exit 1; }

install() {
  ((EUID == 0)) || fail "installing the kubelets needs root"
  grep -qx VERSION_CODENAME=bookworm /etc/os-release || fail "installing the kubelets needs Debian 12, as in the image"
  rm -rf "$cache"
  debian "$root" containerd runc containernetworking-plugins iptables iproute2 mount buildah catatonit
  debian "$root/base" passwd login netbase libstdc++6
  micromamba create --quiet --yes --prefix "$root/base/usr/local" --relocate-prefix /usr/local --always-copy \
    --override-channels --channel conda-forge python=3.14
  find "$root/base/usr/local" -name '*.pyc' -delete; ln -s /base/usr/local "$root/usr/local"
  for name in ip{,6}tables{,-save,-restore}; do ln -s xtables-nft-multi "$root/usr/sbin/$name"; done
  mkdir -p "$root"/{cluster,images,k,mnt,opt}
  "$venv/bin/python" -m pip download --quiet --disable-pip-version-check --python-version 3.14 --only-binary :all: \
    --require-hashes --dest "$root/wheels" -r "$lock"
  cp "$lock" "$cache/installed"
}

check() {
  ((EUID == 0)) || fail "real kubelets need root"
  controllers >/dev/null || fail "real kubelets need cgroup v1, and this host has only v2"
  for one in $(controllers); do [[ -w $(cgroup "$one") ]] || fail "real kubelets need to write to $(cgroup "$one")"; done
  for name in ip nsenter openssl unshare; do
    PATH=/usr/sbin:/usr/bin command -v $name >/dev/null || fail "real kubelets need the program $name"
  done
  unshare --map-root-user --net --mount-proc --pid --cgroup --fork \
    sh -c 'PATH=/usr/sbin:/usr/bin; ip link add type bridge && ip link add type veth' 2>/dev/null ||
    fail "real kubelets need user namespaces, with bridges and veth devices"
  [[ -x $programs/bin/kubelet ]] && cmp -s "$lock" "$cache/installed" ||
    fail "real kubelets are not installed, or not up to date; run \`make install-kubelets\`"
}

debian() {  # FOLDER PACKAGES...: only unpacks, so no package starts anything.
  mkdir -p "$1"/{debs/partial,usr/{bin,sbin,lib,lib64}}; ln -s usr/{bin,sbin,lib,lib64} "$1"
  apt-get install -qq --download-only --no-install-recommends -o Dir::State::status=/dev/null \
    -o Dir::Cache::archives="$1/debs" base-files base-passwd bash coreutils dash findutils grep libc-bin tar "${@:2}"
  for package in "$1"/debs/*.deb; do dpkg-deb --fsys-tarfile "$package" | tar -xC "$1" --keep-directory-symlink; done
  for name in passwd group; do cp "$1/usr/share/base-passwd/$name.master" "$1/etc/$name"; done
  rm -r "$1"/debs "$1"/usr/share/{doc,locale,man}; touch "$1/etc/resolv.conf"; echo 127.0.0.1 localhost >"$1/etc/hosts"
}

image() {  # The wheel replaces the Containerfile's first stage, on Debian with conda-forge's Python.
  inputs=$(cat "$self" "$2" "$3" | sha256sum)
  [[ $inputs != "$(cat "$root/images/$1.inputs" 2>/dev/null)" ]] || return 0
  mkdir "$state"; trap down EXIT
  mkdir -p "$state/stage/opt"; cp "$2" "$state/stage/Containerfile"; cp "$3" "$state"
  contain machine builder builder "$1"; wait $! || fail "$(<"$state/log")"
  mv "$state"/*.tar "$root/images"; echo "$inputs" >"$root/images/$1.inputs"
}

builder() {
  mount --bind stage/opt /opt; /usr/local/bin/python3 -m venv /opt/quorate
  /opt/quorate/bin/pip install --quiet --no-index --no-deps /wheels/* ./*.whl
  export BUILDAH_ISOLATION=chroot BUILDAH_FORMAT=docker STORAGE_DRIVER=vfs
  c=$(buildah from scratch); buildah copy "$c" /usr/bin/catatonit /pause
  buildah config --entrypoint '["/pause", "-P"]' "$c"; buildah commit "$c" docker-archive:/cluster/pause.tar:pause:test
  c=$(buildah from scratch); buildah copy "$c" /base /
  buildah config --env PATH=/usr/local/bin:/usr/sbin:/usr/bin --env LANG=C.UTF-8 "$c"
  buildah commit "$c" docker.io/library/python:3.14-slim-bookworm
  # The Containerfile of release 1.3 has this argument, whose default is an older Python.
  buildah build --build-arg PYTHON=3.14 --pull-never --build-context build=/cluster/stage \
    --tag "docker-archive:/cluster/quorate-$1.tar:quorate:$1" /cluster/stage
}

up() {
  mkdir "$state"; contain machines
  for _ in {1..600}; do [[ -e $state/ready ]] && return; kill -0 $! || break; sleep 1; done
  fail "the cluster did not start; run 'down'. Its logs end with: $(tail "$state/log" "$state"/*/log/*.log)"
}

run() {
  PATH=$programs/bin:$PATH KUBECONFIG=$state/kubeconfig KUBECACHEDIR=$state/kubectl HELM_CACHE_HOME=$state/helm \
    HELM_CONFIG_HOME=$state/helm HELM_DATA_HOME=$state/helm no_proxy='*' NO_PROXY='*' \
    exec nsenter --net --target "$(<"$state/pid")" "$@"
}

off() { touch "$state/$1.off"; while [[ -e $state/$1.on ]]; do sleep 0.1; done; }
on() { rm -f "$state/$1.off"; }

down() {  # The end of the outer PID namespace ends every process, mount and firewall rule.
  [[ -e $state/cgroups ]] || return 0
  if grep -sqx "$(<"$state/pid")" "$(head -1 "$state/cgroups")/cgroup.procs"; then kill -KILL "$(<"$state/pid")"; fi
  while read -r group; do
    for _ in {1..60}; do [[ -d $group ]] || break; find "$group" -depth -type d -delete 2>/dev/null || sleep 1; done
    [[ ! -d $group ]] || fail "$group is still in use"
  done <"$state/cgroups"
  rm -rf "$state"
}

# --- Containment ------------------------------------------------------------------------------------------------------

controllers() { grep -oP '^[1-9]\d*:\K[^:]+' /proc/self/cgroup; }
cgroup() { echo "/sys/fs/cgroup/${1#name=}$(grep -oP "^\d+:$1:\K.*" /proc/self/cgroup)"; }

descend() {  # Moves this process to new cgroups *below* its present ones, whose limits thus stay. Prints them.
  for one in $(controllers); do
    parent=$(cgroup "$one"); mkdir "$parent/$1"
    if [[ $one == cpuset ]]; then for file in cpuset.{cpus,mems}; do cat "$parent/$file" >"$parent/$1/$file"; done; fi
    echo $BASHPID >"$parent/$1/cgroup.procs"; echo "$parent/$1"
  done
}

cgroups() {  # Mounts the cgroups of this namespace.
  mount -t tmpfs tmpfs "$1"
  for one in $(controllers); do mount --mkdir -t cgroup -o "${one/name=/none,name=}" cgroup "$1/${one#name=}"; done
}

contain() {  # Starts a function in new namespaces. It inherits no variables, such as proxies.
  controllers >/dev/null || fail "this script needs cgroup v1"
  cp "$self" "$state/script"
  ( descend "quorate-$$" >"$state/cgroups"
    exec env -i PATH=/k/bin:/usr/sbin:/usr/bin CLUSTER="$state" CLUSTER_VENV="$venv" setsid unshare --user sh -c '
      until grep -q . /proc/self/gid_map; do sleep 0.1; done
      exec unshare --net --mount-proc --pid --cgroup --ipc --uts --kill-child "$@"' - "$state/script" "$@"
  ) </dev/null &>"$state/log" &
  echo $! >"$state/pid"
  while [[ /proc/$!/ns/user -ef /proc/self/ns/user ]]; do sleep 0.1; done
  for map in uid_map gid_map; do echo 0 0 65536 >/proc/$!/$map; done
}

machine() {  # NAME FUNCTION...: enters the read-only root directory. Only the network's kernel settings are writable.
  hostname "$1"; mkdir -p "$state/$1"/{log,tmp}; ln -sfn /run "$state/$1/run"
  mount --bind -o ro "$root" "$root"; cd "$root"
  mount --bind -o ro "$programs" k; mount --bind "$state" cluster; mount --bind "$state/$1" var
  for folder in run tmp dev; do mount -t tmpfs tmpfs $folder; done
  for device in dev/{null,zero,full,random,urandom,tty}; do touch $device; mount --bind /$device $device; done
  ln -s /proc/self/fd dev/fd
  mount -t proc proc proc; mount --bind proc/sys proc/sys; mount --bind proc/sys/net proc/sys/net
  mount -o remount,bind,ro proc/sys; mount -t sysfs -o ro sysfs sys; cgroups sys/fs/cgroup
  pivot_root . mnt; cd /cluster; umount -l /mnt; mount --make-rshared /
  ip link set lo up; echo 1 >/proc/sys/net/ipv4/ip_forward
  KUBECONFIG=/cluster/kubeconfig HOME=/tmp exec catatonit /cluster/script "${@:2}"
}

# --- The cluster ------------------------------------------------------------------------------------------------------

machines() {
  cd "$state"; mount -t tmpfs tmpfs /run; cgroups /sys/fs/cgroup
  openssl req -x509 -newkey rsa:2048 -nodes -keyout key -out crt -subj /CN=kubernetes \
    -addext "subjectAltName=IP:$gateway,IP:10.96.0.1,DNS:kubernetes.default.svc"
  echo admin,admin,1,system:masters >tokens
  cat >kubeconfig <<END
clusters: [{name: test, cluster: {server: "https://$gateway:6443", certificate-authority: crt}}]
users: [{name: test, user: {token: admin}}]
contexts: [{name: test, context: {cluster: test, user: test}}]
current-context: test
END
  ip link add br0 address 02:00:00:00:00:01 up type bridge; ip address add $gateway/24 dev br0
  for n in $(seq $hosts); do ip route add "10.244.$n.0/24" via "10.244.0.1$n"; power "$n" & done
  unshare --mount-proc --pid --uts --fork "$self" machine control control
}

power() {  # Runs a host while it is switched on. Its network goes first, so that its peers get no reset.
  for ((boot = 1; ; boot++)); do
    await test ! -e "host$1.off"; touch "host$1.on"
    ip netns add "host$1"
    ip link add "host$1" up master br0 type veth peer eth0 address "02:00:00:00:01:0$1" netns "host$1"
    ( descend "host$1-$boot" >/dev/null
      exec nsenter "--net=/run/netns/host$1" unshare --mount-proc --pid --cgroup --ipc --uts --kill-child \
        "$self" machine "host$1" host "$1" ) &
    await test -e "host$1.off"
    ip link delete "host$1"; kill -KILL $!; wait $! || true; ip netns delete "host$1"; rm "host$1.on"
  done
}

start() { while true; do "$@" || sleep 1; done &>>"/var/log/$1.log" & }  # Starts a server again if it exits.
await() { until "$@" &>/dev/null; do sleep 1; done; }

control() {
  start etcd --data-dir=/var/etcd --unsafe-no-fsync --log-level=warn
  start kube-apiserver --etcd-servers=http://127.0.0.1:2379 --advertise-address=$gateway --authorization-mode=RBAC \
    --tls-cert-file=crt --tls-private-key-file=key --token-auth-file=tokens --service-cluster-ip-range=10.96.0.0/16 \
    --service-account-{issuer=https://kubernetes.default.svc,key-file=crt,signing-key-file=key} \
    --kubelet-preferred-address-types=InternalIP
  await kubectl get --raw /readyz; touch serving
  start kube-scheduler --kubeconfig=kubeconfig --leader-elect=false --secure-port=0
  start kube-controller-manager --kubeconfig=kubeconfig --leader-elect=false --secure-port=0 --root-ca-file=crt \
    --flex-volume-plugin-dir=/var/flex --node-monitor-grace-period=25s
  printf '%s\n' 'cluster.local {' 'cache 30' 'kubernetes {' 'kubeconfig /cluster/kubeconfig test' 'ttl 30' } } \
    '. {' 'template ANY ANY {' 'rcode NXDOMAIN' } } >Corefile
  start coredns
  { echo 'apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata: {name: test, annotations: {storageclass.kubernetes.io/is-default-class: "true"}}
provisioner: kubernetes.io/no-provisioner
volumeBindingMode: WaitForFirstConsumer'
    for n in {1..99}; do mkdir -p "volumes/v$n/lost+found"; echo "---
{apiVersion: v1, kind: PersistentVolume, metadata: {name: v$n}, spec: {storageClassName: test,
  capacity: {storage: 10Gi}, accessModes: [ReadWriteOnce], local: {path: /cluster/volumes/v$n},
  nodeAffinity: {required: {nodeSelectorTerms: [matchExpressions: [{key: kubernetes.io/os, operator: Exists}]]}}}}"
    done; } | kubectl create --validate=false -f - >/dev/null
  for n in $(seq $hosts); do await kubectl wait node "host$n" --for=condition=Ready; done
  await kubectl get serviceaccount default; touch ready; wait
}

host() {
  ip address add "10.244.0.1$1/24" dev eth0; ip link set eth0 up; ip route add default via $gateway
  ip route add blackhole "10.244.$1.0/24"  # The address of a deleted pod is silent.
  mkdir /run/net; cat >/run/net/pods.conflist <<END
{"cniVersion": "0.4.0", "name": "pods", "plugins": [{"type": "ptp",
  "ipam": {"type": "host-local", "subnet": "10.244.$1.0/24", "routes": [{"dst": "0.0.0.0/0"}]}}]}
END
  cat >/run/containerd.toml <<END
version = 2
[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "pause:test"
restrict_oom_score_adj = true
disable_apparmor = true
disable_hugetlb_controller = true
cni = {bin_dir = "/usr/lib/cni", conf_dir = "/run/net"}
END
  cat >/run/kubelet.yaml <<END
apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
featureGates: {KubeletInUserNamespace: true}
oomScoreAdj: 0
failSwapOn: false
syncFrequency: 10s
nodeLeaseDurationSeconds: 20
authentication: {anonymous: {enabled: true}, webhook: {enabled: false}}
authorization: {mode: AlwaysAllow}
clusterDNS: [$gateway]
clusterDomain: cluster.local
volumePluginDir: /var/flex
imageGCHighThresholdPercent: 100
evictionHard: {nodefs.available: "0%"}
END
  start containerd --config /run/containerd.toml; await ctr version
  [[ -e /var/imported ]] || for archive in /images/*.tar; do ctr -n k8s.io images import "$archive"; done
  touch /var/imported
  await test -e serving
  start kubelet --kubeconfig=kubeconfig --config=/run/kubelet.yaml --node-ip="10.244.0.1$1"
  start kube-proxy --kubeconfig=kubeconfig --cluster-cidr=10.244.0.0/16 --oom-score-adj=0 \
    --conntrack-{max-per-core,tcp-timeout-established,tcp-timeout-close-wait}=0
  wait
}

case ${1-} in
  install | check | image | up | run | off | on | down) "$@" ;;
  *) if [[ ${0##*/} == script ]]; then "$@"; else sed -n '2,/^set/s/^# \?//p' "$self"; exit 2; fi ;;
esac
exit
