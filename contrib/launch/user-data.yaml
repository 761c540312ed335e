#cloud-config
# Launches trine. `journalctl -u trine-launch` shows each step, and why one has failed.
write_files:
  - path: /etc/trine/launch.json
    permissions: "0644"
    content: |
      ${launch}
  - path: /etc/trine/install.sh
    permissions: "0755"
    content: |
      ${install}
  - path: /etc/systemd/system/trine-launch.service
    permissions: "0644"
    content: |
      [Unit]
      Description=trine: prepares this machine, and starts the agent
      Wants=network-online.target
      After=network-online.target
      StartLimitIntervalSec=0

      [Service]
      Type=oneshot
      RemainAfterExit=yes
      # Under SELinux, only a program from a bin folder leaves the domain of systemd.
      ExecStart=/usr/bin/env /etc/trine/install.sh
      ExecStart=/usr/bin/env /usr/lib/trine/launch/boot.sh
      SyslogIdentifier=trine-launch
      Restart=on-failure
      RestartSec=10s
      # The helper of a mount, such as its TLS tunnel, must outlive an attempt.
      KillMode=process
      StandardOutput=journal+console

      [Install]
      WantedBy=multi-user.target
runcmd:
  - [systemctl, daemon-reload]
  - [systemctl, enable, --now, --no-block, trine-launch.service]
