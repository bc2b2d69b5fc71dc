# The host preparation of `mlops-infra up` (phases hosts and runtime) with modules of ansible-core: the same files, packages, units and settings.
# bench/noop.py sets pipelining and forks, and copies `files/` from a host that mlops-infra has prepared. Items are combined in one task where that
# is possible, because starting modules takes most of Ansible's time.
- hosts: all
  gather_facts: true
  gather_subset: ["!all", distribution]
  tasks:
    - name: state directory
      ansible.builtin.file: {path: /var/lib/mlops-infra, state: directory, mode: "0700"}
    - name: endpoint in /etc/hosts
      ansible.builtin.blockinfile: {path: /etc/hosts, block: "{{ endpoint }}", marker: "# {mark} mlops-infra"}
    - name: repository key
      ansible.builtin.copy: {src: files/mlops-infra.asc, dest: /etc/apt/keyrings/mlops-infra.asc, mode: "0644"}
    - name: repository
      ansible.builtin.copy: {src: "files/{{ ansible_distribution_release }}.sources", dest: /etc/apt/sources.list.d/mlops-infra.sources, mode: "0644"}
    - name: no old entries for the same repository
      ansible.builtin.shell: "grep -hs '^[[:space:]]*deb' /etc/apt/sources.list /etc/apt/sources.list.d/*.list | grep -F /apt/"
      register: old
      changed_when: old.stdout != ""
      failed_when: false
    - name: unattended upgrades kept off
      ansible.builtin.copy: {src: files/52mlops-infra, dest: /etc/apt/apt.conf.d/52mlops-infra, mode: "0644"}
    - name: needrestart kept off
      ansible.builtin.copy: {src: files/needrestart.conf, dest: /etc/needrestart/conf.d/mlops-infra.conf, mode: "0644"}
    - name: no sleep
      ansible.builtin.copy: {src: files/sleep.conf, dest: /etc/systemd/sleep.conf.d/mlops-infra.conf, mode: "0644"}
    - name: base packages and time synchronisation
      ansible.builtin.apt: {name: "{{ base_packages + ['chrony'] }}", state: present}
    - name: time synchronisation options
      ansible.builtin.copy: {src: files/chrony, dest: /etc/default/chrony, mode: "0644"}
      notify: restart chrony
    - name: time synchronisation running
      ansible.builtin.systemd_service: {name: chrony, state: started, enabled: true}
  handlers:
    - name: restart chrony
      ansible.builtin.systemd_service: {name: chrony, state: restarted}
- hosts: nodes
  gather_facts: false
  tasks:
    - name: needrestart kept off NVIDIA's services
      ansible.builtin.copy: {src: files/needrestart-nvidia.conf, dest: /etc/needrestart/conf.d/mlops-infra-nvidia.conf, mode: "0644"}
    - name: modules at boot
      ansible.builtin.copy: {src: files/modules.conf, dest: /etc/modules-load.d/mlops-infra.conf, mode: "0644"}
    - name: modules now
      ansible.builtin.shell: "grep -qw overlay /proc/filesystems && test -e /proc/sys/net/bridge/bridge-nf-call-iptables && test -e /proc/sys/net/netfilter/nf_conntrack_max || modprobe -a overlay br_netfilter nf_conntrack"
      changed_when: false
    - name: sysctls at boot
      ansible.builtin.copy: {src: files/sysctl.conf, dest: /etc/sysctl.d/90-mlops-infra.conf, mode: "0644"}
    - name: sysctls now
      ansible.builtin.command: "sysctl -n {{ sysctls | join(' ') }}"
      register: values
      changed_when: values.stdout_lines != sysctls.values() | list
    - name: no swap in fstab
      ansible.builtin.replace: {path: /etc/fstab, regexp: '^([^#].*\sswap\s.*)$', replace: '# \1'}
    - name: swap off
      ansible.builtin.command: cat /proc/swaps
      register: swap
      changed_when: swap.stdout_lines | length > 1
    - name: swap target masked
      ansible.builtin.systemd_service: {name: swap.target, masked: true}
    - name: no swap on zram
      ansible.builtin.file: {path: /usr/lib/systemd/system-generators/zram-generator, state: absent}
    - name: swap off before the kubelet starts
      ansible.builtin.copy: {src: files/kubelet-swap.conf, dest: /etc/systemd/system/kubelet.service.d/mlops-infra-swap.conf, mode: "0644"}
      notify: reload systemd
    - name: containerd limits
      ansible.builtin.copy: {src: files/containerd-limits.conf, dest: /etc/systemd/system/containerd.service.d/mlops-infra.conf, mode: "0644"}
      notify: restart containerd
    - name: containerd and Kubernetes packages
      ansible.builtin.apt: {name: "{{ platform_packages }}", state: present}
    - name: packages held
      ansible.builtin.dpkg_selections: {name: "{{ item }}", selection: hold}
      loop: [containerd.io, kubelet, kubeadm, kubectl, kubernetes-cni, cri-tools]
    - name: containerd configuration
      ansible.builtin.copy: {src: files/config.toml, dest: /etc/containerd/config.toml, mode: "0644"}
      notify: restart containerd
    - name: registry mirrors
      ansible.builtin.copy: {src: files/certs.d/, dest: /etc/containerd/certs.d/, mode: "0644", directory_mode: "0755"}
    - name: containerd running
      ansible.builtin.systemd_service: {name: containerd, state: started, enabled: true}
    - name: crictl
      ansible.builtin.copy: {src: files/crictl.yaml, dest: /etc/crictl.yaml, mode: "0644"}
    - name: resolv.conf for pods
      ansible.builtin.file: {src: /etc/resolv.conf, dest: /var/lib/mlops-infra/resolv.conf, state: link}
    - name: kubelet enabled
      ansible.builtin.systemd_service: {name: kubelet, enabled: true}
  handlers:
    - name: reload systemd
      ansible.builtin.systemd_service: {daemon_reload: true}
    - name: restart containerd
      ansible.builtin.systemd_service: {name: containerd, state: restarted, daemon_reload: true}
