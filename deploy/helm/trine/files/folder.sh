# shellcheck shell=bash
# Makes the node's folder on the volume, whose root belongs to root. Also takes the folder over from another
# user, and from the group to which Kubernetes has opened it. It has no right to change an owner, and may be
# killed at any moment.
set -euo pipefail
cd /volume

# initdb needs a name for its user.
{ grep -v "^[^:]*:x:$UID:\|^trine:" /etc/passwd; echo "trine:x:$UID:$(id -g)::/tmp:/bin/sh"; } >/tmp/passwd

# The folders and the small files are made anew. The tables stay where they are, and the group may use them.
take_over() {
    local small=(-type f -size -1024k ! -path './*/*/*')
    if [ -n "$(find node ! -type l \( ! -readable -o -type d ! -writable \) -print -quit 2>&1)" ]; then
        echo "error: the volume is closed to the user $UID: give podSecurityContext another fsGroup" >&2
        exit 1
    fi
    rm -rf node.new node/ballast
    mkdir node.new
    (
        cd node
        find . \( -type d -o -type l -o "${small[@]}" \) -print0 |
            tar -c --null --no-recursion -T - | tar -xp -C ../node.new
        find . -type f ! \( "${small[@]}" \) -exec cp -l --parents -t ../node.new {} +
    )
    sync -f .
    mv -T node node.old
}

if [ -e node ]; then
    rm -rf node.old
    [ -O node ] || take_over
fi
if [ -e node.old ]; then
    mv -T node.new node
    sync .
    rm -rf node.old
fi
# The database refuses folders and keys that the group may use. The folder's own mode marks this as done.
if [ -e node ] && [ "$(stat -c %a node)" != 755 ]; then
    find node -mindepth 1 -uid $UID ! -type l -exec chmod g-rwxs {} +
fi
install -d -m 00755 node
