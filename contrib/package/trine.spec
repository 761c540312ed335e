# scripts/build/package.sh defines trine_version, and trine_root with the finished files.
%global __os_install_post %{nil}
%global _build_id_links none
%global _binary_payload w6.gzdio

Name: trine
Version: %{trine_version}
Release: 1
Summary: Highly available database on three machines
License: Apache-2.0
Recommends: ca-certificates

%description
trine runs beside PostgreSQL, MariaDB, MySQL or another database. It provides
automatic failover, writer and reader endpoints, backups and a web console.

%install
cp -a "%{trine_root}/." "%{buildroot}"

%post -f %{_sourcedir}/after-install.sh

%preun -f %{_sourcedir}/before-remove.sh

%postun -f %{_sourcedir}/after-remove.sh

%files
%config(noreplace) /etc/needrestart/conf.d/trine.conf
/usr/bin/trine
/usr/bin/docker-credential-trine
/usr/lib/trine
/usr/lib/systemd/system/trine.service
/usr/lib/systemd/system/trine-*
/usr/share/bash-completion/completions/trine
/usr/share/fish/vendor_completions.d/trine.fish
/usr/share/zsh/site-functions/_trine
%doc /usr/share/doc/trine
%doc /usr/share/man/man1/*
